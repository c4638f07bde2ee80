//! Requests and responses as text, without the fields that have their default values.

use prost::Message;
use prost_reflect::prost_types::FileDescriptorSet;
use prost_reflect::text_format::FormatOptions;
use prost_reflect::{DescriptorPool, DynamicMessage};
use std::sync::LazyLock;

const TEXT_CHARS_MAX: usize = 300;
/// Formatting megabytes takes seconds.
const MESSAGE_BYTES_MAX: usize = 16 << 10;

static MESSAGES: LazyLock<DescriptorPool> = LazyLock::new(|| {
    let mut files = FileDescriptorSet::decode(server_sim::pb::DESCRIPTORS).expect("the build wrote them");
    // The server's Txn method takes a type that no file defines.
    let methods =
        files.file.iter_mut().flat_map(|file| &mut file.service).flat_map(|service| &mut service.method);
    methods
        .filter(|method| method.name() == "Txn")
        .for_each(|txn| txn.input_type = Some(".etcdserverpb.TxnRequest".to_owned()));
    DescriptorPool::from_file_descriptor_set(files).expect("they are complete")
});

/// Must run outside any simulation. It creates hash maps, which would change the order of the application's in one run.
pub(super) fn prepare() {
    LazyLock::force(&MESSAGES);
}

pub(super) fn message(path: &str, is_request: bool, bytes: &[u8]) -> String {
    let (service, name) = path[1..].split_once('/').expect("it is a method's path");
    if bytes.len() > MESSAGE_BYTES_MAX {
        return format!("{name} of {} bytes", bytes.len());
    }
    let method = MESSAGES
        .get_service_by_name(service)
        .and_then(|service| service.methods().find(|method| method.name() == name));
    let method = method.expect("the server has the method");
    let text = match DynamicMessage::decode(if is_request { method.input() } else { method.output() }, bytes)
    {
        Ok(mut message) => {
            let header = message.take_field_by_name("header");
            let revision =
                header.and_then(|header| header.as_message()?.get_field_by_name("revision")?.as_i64());
            let fields = message.to_text_format_with_options(&FormatOptions::new().pretty(true));
            let fields = fields.lines().map(str::trim).collect::<Vec<_>>().join(" ");
            revision.map_or(format!("{name} {fields}"), |revision| {
                format!("{name} at revision {revision} {fields}")
            })
        }
        Err(error) => format!("{name} {error}"),
    };
    text.trim_end().chars().take(TEXT_CHARS_MAX).collect()
}
