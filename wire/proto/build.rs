//! Compiles the schema, without a `protoc` on the machine.

use std::{collections::BTreeMap, env, error::Error, fmt::Write, fs, path::PathBuf};

use prost::Message as _;
use prost_types::{
    DescriptorProto, FileDescriptorSet,
    field_descriptor_proto::{Label, Type},
};

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed=chat.proto");
    let out = PathBuf::from(env::var("OUT_DIR")?);
    let schema = protox::compile(["chat.proto"], ["."])?;
    fs::write(out.join("shape.rs"), shape(&schema)?)?;
    let descriptors = out.join("descriptors");
    fs::write(&descriptors, schema.encode_to_vec())?;
    println!("cargo::metadata=descriptors={}", descriptors.display());
    pbjson_build::Builder::new()
        .register_file_descriptor(schema.file[0].clone())
        // Newer clients send fields that this version does not know.
        .ignore_unknown_fields()
        .build(&[".chat.v1"])?;
    Ok(prost_build::Config::new()
        .bytes(["."])
        // It holds two events, and would make every frame in memory three times as large.
        .boxed(".chat.v1.Frame.body.thread_page")
        // Few messages have it.
        .boxed(".chat.v1.Content.extras")
        .boxed(".chat.v1.Send.declaration")
        .boxed(".chat.v1.Message.declaration")
        // A frame of empty conversations would otherwise decode to more than 15 times the frame limit.
        .boxed(".chat.v1.Conversation.last_event")
        .compile_fds(schema)?)
}

/// The table by which `codec::scan` walks a frame before it is decoded: for every
/// message the numbers of those of its fields that are messages, and which.
fn shape(descriptors: &FileDescriptorSet) -> Result<String, Box<dyn Error>> {
    let mut messages = BTreeMap::new();
    for file in &descriptors.file {
        let package = format!(".{}", file.package());
        for message in &file.message_type {
            collect(&package, message, &mut messages);
        }
    }
    let place = |name: &str| {
        messages
            .keys()
            .position(|known| known == name)
            .ok_or_else(|| format!("{name} is not in the schema"))
    };
    let mut code = format!(
        "pub(super) const FRAME: u16 = {};\n",
        place(".chat.v1.Frame")?
    );
    writeln!(code, "pub(super) static MESSAGES: &[&[(u32, u16)]] = &[")?;
    for (name, message) in &messages {
        write!(code, "    &[")?;
        for field in &message.field {
            if field.r#type() == Type::Message {
                write!(
                    code,
                    "({}, {}), ",
                    field.number(),
                    place(field.type_name())?
                )?;
            } else if field.label() == Label::Repeated && is_varint(field.r#type()) {
                // One byte on the wire would become eight in memory, and the scan
                // counts a packed field as one.
                return Err(format!("{name}.{}: repeated varints", field.name()).into());
            }
        }
        writeln!(code, "], // {name}")?;
    }
    writeln!(code, "];")?;
    Ok(code)
}

fn collect<'a>(
    scope: &str,
    message: &'a DescriptorProto,
    into: &mut BTreeMap<String, &'a DescriptorProto>,
) {
    let name = format!("{scope}.{}", message.name());
    for nested in &message.nested_type {
        collect(&name, nested, into);
    }
    into.insert(name, message);
}

fn is_varint(kind: Type) -> bool {
    matches!(
        kind,
        Type::Int32
            | Type::Int64
            | Type::Uint32
            | Type::Uint64
            | Type::Sint32
            | Type::Sint64
            | Type::Bool
            | Type::Enum
    )
}
