//! Turns Slack's markup of mentions, links and emoji into plain text.

use std::{collections::HashMap, sync::LazyLock};

use super::record::Name;

/// The names in which Slack differs from GitHub.
static SLACK_NAMES: LazyLock<HashMap<&str, &str>> = LazyLock::new(|| {
    let lines = include_str!("emoji.tsv").lines();
    lines.filter_map(|it| it.split_once('\t')).collect()
});

/// The modifiers of Slack's skin tones 2 to 6.
const TONES: [&str; 5] = [
    "\u{1f3fb}",
    "\u{1f3fc}",
    "\u{1f3fd}",
    "\u{1f3fe}",
    "\u{1f3ff}",
];

/// The emoji of a short name such as `+1::skin-tone-2`.
pub(super) fn emoji(name: &str) -> Option<&'static str> {
    let (name, tone) = name.split_once("::").unwrap_or((name, ""));
    let base = SLACK_NAMES
        .get(name)
        .copied()
        .or_else(|| github_emoji(name))
        .or_else(|| tone_of(name.strip_prefix("skin-tone-")?))?;
    Some(apply_tone(base, tone).unwrap_or(base))
}

fn tone_of(number: &str) -> Option<&'static str> {
    TONES
        .get(number.parse::<usize>().ok()?.checked_sub(2)?)
        .copied()
}

/// The variant of an emoji for `skin-tone-2`, or for `skin-tone-2-5` if it shows two people.
fn apply_tone(base: &str, tone: &str) -> Option<&'static str> {
    let mut wanted = Vec::new();
    for number in tone.strip_prefix("skin-tone-")?.split('-') {
        wanted.push(tone_of(number)?);
    }
    wanted.dedup();
    let variants = emojis::get(base)?.skin_tones()?;
    variants.map(emojis::Emoji::as_str).find(|variant| {
        let characters = variant.matches(|_| true);
        let mut tones: Vec<_> = characters.filter(|it| TONES.contains(it)).collect();
        tones.dedup();
        tones == wanted
    })
}

/// The emoji of a short name by GitHub's names alone, without its skin tone.
pub(super) fn github_emoji(name: &str) -> Option<&'static str> {
    let name = name.split("::").next()?;
    let found = emojis::get_by_shortcode(name)
        .or_else(|| emojis::get_by_shortcode(name.strip_suffix("_face")?));
    found.map(emojis::Emoji::as_str)
}

/// The plain text, and the users that it mentions. `user` and `channels` give the name for an id.
pub(super) fn plain(
    mut text: &str,
    user: impl Fn(&str) -> Name,
    channels: &HashMap<String, String>,
) -> (String, Vec<Name>) {
    let (mut plain, mut mentions) = (String::new(), Vec::new());
    // The number of bytes that follow the last code that has begun.
    let mut after_code = text.len();
    while let Some(at) = text.find(['<', ':', '`']) {
        plain.push_str(&text[..at]);
        let (sign, rest) = text[at..].split_at(1);
        let is_code = rest.len() >= after_code;
        text = rest;
        if sign == "<"
            && let Some((inner, after)) = rest.split_once('>')
            // Bots do not always escape a comparison.
            && inner.starts_with(|it: char| !it.is_whitespace())
            && !inner.contains('<')
        {
            let (target, label) = inner.split_once('|').unwrap_or((inner, ""));
            plain += &match (target.split_at_checked(1), label) {
                (Some(("@", id)), _) if !id.is_empty() => {
                    let name = user(id);
                    mentions.extend((!mentions.contains(&name)).then(|| name.clone()));
                    format!("@{}", name.0)
                }
                (Some(("!", word)), "") => format!("@{word}"),
                (Some(("#", id)), "") => format!("#{}", channels.get(id).map_or(id, |it| it)),
                (_, "") => target.to_owned(),
                (Some(("#", _)), _) => format!("#{label}"),
                // A date is `!date^TIME^FORMAT^LINK`, where the link is optional.
                (Some(("!", word)), _) => match word.splitn(4, '^').nth(3) {
                    Some(link) => format!("{label} ({link})"),
                    None => label.to_owned(),
                },
                // Slack adds these schemes to an address that was typed without one.
                _ if matches!(
                    target.strip_suffix(label),
                    Some("" | "http://" | "mailto:" | "tel:")
                ) =>
                {
                    label.to_owned()
                }
                _ => format!("{label} ({target})"),
            };
            text = after;
        } else if sign == ":"
            && !is_code
            && let Some((emoji, after)) = split_emoji(rest)
            // Colons within a word, as in `10:100:5`, stay.
            && !(plain.ends_with(is_in_word) && after.starts_with(is_in_word))
        {
            // The skin tone of a custom emoji shows nothing.
            if !(plain.ends_with(':') && TONES.contains(&emoji)) {
                plain.push_str(emoji);
            }
            text = after;
        } else {
            plain.push_str(sign);
            if sign == "`" && !is_code {
                after_code = skip_code(rest).unwrap_or(rest).len();
            }
        }
    }
    plain.push_str(text);
    let plain = plain.replace("&lt;", "<").replace("&gt;", ">");
    (plain.replace("&amp;", "&"), mentions)
}

const fn is_in_word(it: char) -> bool {
    it.is_ascii_alphanumeric()
}

/// Given the text after a colon, the emoji that it names and the text that follows.
fn split_emoji(text: &str) -> Option<(&'static str, &str)> {
    let (name, after) = text.split_once(':')?;
    let base = emoji(name)?;
    let next = after.strip_prefix(':').and_then(|it| it.split_once(':'));
    let next = next.filter(|it| it.0.starts_with("skin-tone-"));
    let toned = next.map(|(tone, rest)| (apply_tone(base, tone).unwrap_or(base), rest));
    Some(toned.unwrap_or((base, after)))
}

/// Given the text after a backtick, the text that follows the code. Only a code block can span lines.
fn skip_code(text: &str) -> Option<&str> {
    let block = text.strip_prefix("``").and_then(|it| it.split_once("```"));
    let inline = || text.split_once('`').filter(|it| !it.0.contains('\n'));
    Some(block.or_else(inline)?.1)
}

#[cfg(test)]
mod tests {
    use super::{Name, plain};

    #[test]
    fn markup_becomes_what_slack_shows() {
        for (text, shown) in [
            (
                "<@U1> and <@U1|old>, see <#C1|general> <!here>",
                "@u1 and @u1, see #general @here",
            ),
            (
                "<https://a.example/?x=1&amp;y=2> <http://b.example|b.example>",
                "https://a.example/?x=1&y=2 b.example",
            ),
            (
                "<https://a.example/:tada:|the docs> <mailto:a@b.example|a@b.example>",
                "the docs (https://a.example/:tada:) a@b.example",
            ),
            (
                "<!subteam^S1|@ops> &amp;lt; &lt;b&gt; 1 < 2",
                "@ops &lt; <b> 1 < 2",
            ),
            (
                ":+1::skin-tone-3: :own_emoji: 10:100:5 :tada::tada:",
                "👍🏼 :own_emoji: 10:100:5 🎉🎉",
            ),
            (
                ":tada: `:tada: <http://a.example> :tada:`:tada: `:tada:`",
                "🎉 `:tada: http://a.example :tada:`🎉 `:tada:`",
            ),
            (
                "```\n:tada: ` &lt;\n:tada:``` :tada: ```:tada:```",
                "```\n:tada: ` <\n:tada:``` 🎉 ```:tada:```",
            ),
            ("it`s :tada:\nit`s :tada:", "it`s 🎉\nit`s 🎉"),
            (
                "ok:tada: はい:star-struck:です :flag-no: :satellite:",
                "ok🎉 はい🤩です 🇳🇴 🛰\u{fe0f}",
            ),
            (
                "1 < 2 <https://a.example/T-1|T-1>",
                "1 < 2 T-1 (https://a.example/T-1)",
            ),
            (
                ":men_holding_hands::skin-tone-2-6: :tada::skin-tone-2:",
                "👨🏻\u{200d}🤝\u{200d}👨🏿 🎉",
            ),
            ("<#C2> <#C2|> <#C3>", "#random #random #C3"),
        ] {
            let channels = [("C2".into(), "random".into())].into();
            let (plain, mentions) = plain(text, |id| Name(id.to_lowercase()), &channels);
            assert_eq!(
                (&*plain, mentions.len()),
                (shown, usize::from(text.contains("<@")))
            );
        }
    }
}
