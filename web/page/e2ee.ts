/** The part of the page that holds MLS. Only the tab with the connection loads it, after the server has offered it. */

export { encryption } from "../sdk/e2ee/vault.js";
