//! Tests which records the files of Stream Chat and Sendbird give, and what both readers share.

mod sendbird;
mod stream;

use std::{
    fs,
    io::Write as _,
    path::{Path, PathBuf},
};

use indicatif::ProgressBar;
use serde_json::{Value, json};

use super::{
    parts::{self, Part, Reader},
    plan::{BANS, GROUPS, MESSAGES, Plan, READS, USERS},
    record::Place,
    source::{self, Source},
    spool::{self, Cursor},
};
use crate::failure::Failure;

/// What an input would upload.
#[derive(Debug, PartialEq)]
struct Planned {
    users: Vec<Value>,
    groups: Vec<Value>,
    messages: Vec<Value>,
    reads: Vec<Value>,
    bans: Vec<Value>,
    counts: Value,
}

impl Planned {
    /// Each message as its conversation, its sender and its text or caption.
    fn lines(&self) -> Vec<String> {
        let line = |it: &Value| {
            let content = &it["content"];
            let choices = [
                [&it["group"], &it["to"]],
                [&it["from"], &Value::Null],
                [&content["text"], &content["media"]["caption"]],
            ];
            let texts = choices.map(|[one, other]| one.as_str().or(other.as_str()).unwrap_or("?"));
            texts.join(" ")
        };
        self.messages.iter().map(line).collect()
    }
}

fn sample(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("tests/samples")
        .join(name)
}

fn sample_json(name: &str) -> Value {
    serde_json::from_slice(&fs::read(sample(name)).expect("the sample exists")).expect("it is JSON")
}

fn new_plan(file: &spool::File) -> Result<Plan<'_>, Failure> {
    let terms = json!({
        "retention_age_seconds": 0, "retention_bytes": 0, "content_bytes": 1000,
        "mentions": 10, "group_members": 10, "channel_members": 100, "revision": 1,
    });
    let terms = serde_json::from_value(terms).expect("these are terms");
    Ok(Plan::new(file.spool()?, terms, String::new()))
}

fn plan(path: &Path, earlier_history: Option<bool>) -> Result<Planned, Failure> {
    let (file, bar) = (spool::File::create()?, ProgressBar::hidden());
    let mut plan = new_plan(&file)?;
    match Source::open(path, &bar)? {
        Source::Slack(_) => return Err(Failure::usage("it was taken for Slack")),
        Source::Files(export) => source::read_files(export, earlier_history, &mut plan, &bar)?,
        Source::File(text) => source::read_file(text, earlier_history, &mut plan)?,
    }
    let (spool, counts) = plan.finish()?;
    let [users, groups, messages, reads, bans] =
        [USERS, GROUPS, MESSAGES, READS, BANS].map(|prefix| {
            let mut cursor = Cursor::<Value>::new(prefix);
            let values = std::iter::from_fn(|| cursor.next(&spool).expect("the spool is readable"));
            values.map(|it| it.get(1).unwrap_or(&it).clone()).collect()
        });
    Ok(Planned {
        users,
        groups,
        messages,
        reads,
        bans,
        counts: json!(counts),
    })
}

/// Plans a folder with these files.
fn plan_files(
    files: &[(&str, Vec<u8>)],
    earlier_history: Option<bool>,
) -> Result<Planned, Failure> {
    let folder = tempfile::tempdir().expect("there is a temporary folder");
    for (name, bytes) in files {
        fs::write(folder.path().join(name), bytes).expect("the folder is writable");
    }
    plan(folder.path(), earlier_history)
}

fn plan_json(files: &[&Value], earlier_history: Option<bool>) -> Result<Planned, Failure> {
    let names = ["1.json", "2.json", "3.json"].into_iter();
    let files: Vec<_> = names
        .zip(files.iter().map(|it| it.to_string().into()))
        .collect();
    plan_files(&files, earlier_history)
}

fn zip(files: &[(&str, Vec<u8>)]) -> Vec<u8> {
    let mut zip = zip::ZipWriter::new(std::io::Cursor::new(Vec::new()));
    for (name, bytes) in files {
        zip.start_file(*name, zip::write::SimpleFileOptions::default())
            .expect("the name is new");
        zip.write_all(bytes).expect("memory takes any bytes");
    }
    zip.finish().expect("memory takes any bytes").into_inner()
}

#[test]
fn a_group_record_that_lists_members_replaces_them_unless_it_says_otherwise() {
    for (fields, expected) in [
        (r#", "members": []"#, true),
        (r#", "members": ["b"], "replace": null"#, true),
        (r#", "members": ["b"], "replace": false"#, false),
        (r#", "replace": true"#, true),
        ("", false),
    ] {
        let file = tempfile::NamedTempFile::new().unwrap();
        let line = format!(r#"{{"type": "group", "id": "g", "name": "g", "owner": "a"{fields}}}"#);
        fs::write(&file, &line).unwrap();
        assert_eq!(
            plan(file.path(), None).unwrap().groups[0]["replace"],
            expected,
            "{line}"
        );
    }
}

#[test]
fn a_file_of_another_type_is_counted() {
    let export = fs::read(sample("stream.json")).unwrap();
    let it = plan_files(&[("a.json", export.clone()), ("a.json.1", export)], None).unwrap();
    assert_eq!(it.counts["left_out"]["files of other types"], 1);
}

#[test]
fn json_lines_whose_fields_have_the_names_of_a_service_stay_json_lines() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let content = json!({"text": "hi", "fields": {"item": 1, "channel_url": "x"}});
    let line = json!({"type": "message", "from": "a", "to": "b", "time": 1_560_000_000, "content": content});
    fs::write(&file, line.to_string()).unwrap();
    assert_eq!(plan(file.path(), None).unwrap().lines(), ["b a hi"]);
}

#[test]
fn each_part_has_the_line_on_which_it_begins() {
    struct Lines(Vec<String>);
    impl Reader for Lines {
        fn is_list(&self, key: &str) -> bool {
            key == "list"
        }

        fn take(&mut self, part: Part, _: &mut Plan<'_>) -> Result<(), Failure> {
            self.0.push(format!("{} {}", part.key, part.place));
            Ok(())
        }

        fn end_object(&mut self, place: &Place, _: &mut Plan<'_>) -> Result<(), Failure> {
            self.0.push(format!("end {place}"));
            Ok(())
        }
    }
    let text = "[{\"a\": {\r\n},\n\"list\": [{},\n\n{\"b\":\n\"\\n\"}]}]\n{\"list\": null}\n";
    let (file, mut lines) = (spool::File::create().unwrap(), Lines(Vec::new()));
    let mut plan = new_plan(&file).unwrap();
    parts::read(text.as_bytes(), "f", &mut lines, &mut plan).unwrap();
    plan.check_errors().unwrap();
    assert_eq!(
        lines.0,
        ["a f:1", "list f:3", "list f:5", "end f:1", "end f:7"]
    );
}

#[test]
fn a_file_that_is_cut_short_or_has_a_bad_record_gives_no_plan() {
    let text = fs::read_to_string(sample("stream.json")).unwrap();
    for broken in [
        text[..text.len() - 20].to_owned(),
        text.replace("2024-03-01T09:01:00Z\", \"text", "soon\", \"text"),
        text.replace("\"shadowed\": true", "\"shadowed\": \"yes\""),
        text.replace("\"reply\"", "\"whisper\""),
        text.replace("\"member_count\": 4", "\"member_count\": []"),
        text.replace("\"id\": \"m2\"", "\"id\": \"m1\""),
    ] {
        let failure = plan_files(&[("export.json", broken.into())], None).unwrap_err();
        assert_eq!(
            failure.message(),
            "the input has an error, and nothing was imported"
        );
    }
}

#[test]
fn a_folder_with_two_services_or_with_csv_is_refused() {
    let file = |name| fs::read(sample(name)).unwrap();
    for (other, cause) in [
        (
            ("b.json", file("stream.json")),
            "b.json is from Stream Chat",
        ),
        (
            ("b.zip", zip(&[("m.csv", b"a,b".into())])),
            "m.csv: CSV cannot be imported",
        ),
    ] {
        let files = [("a.json", file("sendbird/users.json")), other];
        let failure = plan_files(&files, None).unwrap_err();
        assert!(failure.message().contains(cause), "{failure}");
    }
}
