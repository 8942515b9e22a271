//! Compiles the frozen schemas. A type is generated only if it differs from the type of the next newer
//! schema, and is otherwise re-exported.

use std::{collections::BTreeSet, env, error::Error, fmt::Write, fs, path::PathBuf};

use heck::ToSnakeCase as _;
use prost::Message as _;
use prost_types::{DescriptorProto, FieldDescriptorProto, FileDescriptorProto, FileDescriptorSet};

type Result<T> = std::result::Result<T, Box<dyn Error>>;

const CURRENT: &str = "::chat_proto::frame";
const LATEST: &str = "crate::frame::latest";

fn main() -> Result<()> {
    println!("cargo::rerun-if-changed=frozen");
    let current = fs::read(env::var("DEP_CHATD_PROTOCOL_SCHEMA_DESCRIPTORS")?)?;
    let current = FileDescriptorSet::decode(&*current)?;
    let latest = protox::compile(["frozen/latest/chat.proto"], ["frozen/latest"])?;
    let stable = protox::compile(["frozen/chat.proto"], ["frozen"])?;
    let still_current = unchanged(&latest.file[0], &current.file[0]);
    generate("latest", &latest, &still_current, CURRENT, |_| false)?;
    let reused = unchanged(&stable.file[0], &latest.file[0]);
    generate("stable", &stable, &reused, LATEST, |name| {
        !still_current.contains(name)
    })
}

/// Writes a schema's descriptors, types and JSON mapping into `folder`. The `reused` types come from the
/// module `newer`. Each other message converts to its form in `newer`, and also to its current form if it
/// `has_changed_again`.
fn generate(
    folder: &str,
    schema: &FileDescriptorSet,
    reused: &BTreeSet<&str>,
    newer: &str,
    has_changed_again: impl Fn(&str) -> bool,
) -> Result<()> {
    let out = PathBuf::from(env::var("OUT_DIR")?).join(folder);
    fs::create_dir_all(&out)?;
    fs::write(out.join("descriptors"), schema.encode_to_vec())?;
    // The generators write no file if every type is reused.
    fs::write(out.join("chat.v1.rs"), "")?;
    fs::write(out.join("chat.v1.serde.rs"), "")?;
    let (mut types, mut json) = (prost_build::Config::new(), pbjson_build::Builder::new());
    let mut code = String::new();
    for name in reused {
        types.extern_path(format!(".chat.v1.{name}"), format!("{newer}::{name}"));
        json.exclude([format!(".chat.v1.{name}")]);
        writeln!(code, "#[doc(inline)] pub use {newer}::{name};")?;
    }
    for message in &schema.file[0].message_type {
        let name = message.name();
        if !reused.contains(name) {
            writeln!(code, "conversions!({name}, {newer}::{name});")?;
            if has_changed_again(name) {
                writeln!(code, "conversions!({name}, {CURRENT}::{name});")?;
            }
        } else if has_module(message) {
            writeln!(
                code,
                "#[doc(inline)] pub use {newer}::{};",
                name.to_snake_case()
            )?;
        }
    }
    if !reused.contains("Frame") {
        writeln!(code, "chat_proto::frame_constructors!();")?;
    }
    fs::write(out.join("reuse.rs"), code)?;
    // These options are part of the released types, so chat-proto must keep them too.
    types
        .bytes(["."])
        .boxed(".chat.v1.Frame.body.thread_page")
        .out_dir(&out)
        .compile_fds(schema.clone())?;
    json.register_file_descriptor(schema.file[0].clone());
    Ok(json
        .ignore_unknown_fields()
        .out_dir(out)
        .build(&[".chat.v1"])?)
}

/// prost puts oneofs and nested enums into a module. An optional field is a oneof only in name.
fn has_module(message: &DescriptorProto) -> bool {
    let is_in_oneof = |it: &FieldDescriptorProto| it.oneof_index.is_some() && !it.proto3_optional();
    message.field.iter().any(is_in_oneof) || !message.enum_type.is_empty()
}

/// The top-level types that are the same in both schemas, and that contain only such types.
fn unchanged<'a>(old: &FileDescriptorProto, new: &'a FileDescriptorProto) -> BTreeSet<&'a str> {
    let enums = new.enum_type.iter().filter(|it| old.enum_type.contains(it));
    let messages = new
        .message_type
        .iter()
        .filter(|it| old.message_type.contains(it));
    let mut names: BTreeSet<&str> = enums.map(|it| it.name()).collect();
    names.extend(messages.map(DescriptorProto::name));
    while let Some(message) =
        (new.message_type.iter()).find(|it| names.contains(it.name()) && uses_changed(it, &names))
    {
        names.remove(message.name());
    }
    names
}

fn uses_changed(message: &DescriptorProto, unchanged: &BTreeSet<&str>) -> bool {
    // A type name has the form `.chat.v1.Outer.Inner`.
    let mut used = (message.field.iter()).filter_map(|field| field.type_name().split('.').nth(3));
    used.any(|name| !unchanged.contains(name))
        || (message.nested_type.iter()).any(|nested| uses_changed(nested, unchanged))
}
