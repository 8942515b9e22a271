/** The list of emoji, which the page loads when the picker first opens. */

export { default } from "unicode-emoji-json/data-by-group.json" with { type: "json" };
