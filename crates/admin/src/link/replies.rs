//! Readers of the usual shapes of replies.

use std::collections::BTreeMap;

use redoubt_wire::resp::value::Value;

/// Formats a reply as redis-cli prints it into a pipe.
pub fn text(reply: &Value) -> String {
    match reply {
        Value::Integer(number) => number.to_string(),
        Value::Array(items) => crate::terminal::joined(items.iter().map(text), "\n"),
        other => String::from_utf8_lossy(other.as_bytes().unwrap_or_default()).into_owned(),
    }
}

/// The elements of an array; none for any other reply.
pub fn items(reply: &Value) -> &[Value] {
    reply.as_slice().unwrap_or_default()
}

/// A map from field names to their values.
pub type Fields = BTreeMap<String, String>;

/// Reads a reply in which names and values alternate, such as that of CONFIG GET.
pub fn fields(reply: &Value) -> Fields {
    items(reply).as_chunks::<2>().0.iter().map(|pair| (text(&pair[0]), text(&pair[1]))).collect()
}

/// Reads a reply that is a list of such replies, such as that of SENTINEL REPLICAS.
pub fn records(reply: &Value) -> Vec<Fields> {
    items(reply).iter().map(fields).collect()
}

/// Reads the reply of ACL LIST as users with their rules. `None` if it is an error.
pub fn users(reply: &Value) -> Option<Fields> {
    let user = |line: &Value| {
        let line = text(line);
        let (name, rules) = line.strip_prefix("user ")?.split_once(' ')?;
        Some((name.to_owned(), rules.to_owned()))
    };
    Some(reply.as_slice()?.iter().filter_map(user).collect())
}

/// The value behind `name` in a reply in which names and values alternate, or else null.
pub fn named<'v>(reply: &'v Value, name: &str) -> &'v Value {
    let mut pairs = items(reply).as_chunks().0.iter();
    pairs.find(|[key, _]| key.as_bytes() == Some(name.as_bytes())).map_or(&Value::Null, |[_, value]| value)
}

/// The strings of an array reply.
pub fn strings(reply: &Value) -> Vec<&[u8]> {
    items(reply).iter().filter_map(Value::as_bytes).collect()
}

/// Whether the reply is an error that contains `part`.
pub fn is_error(reply: &Value, part: &str) -> bool {
    reply.error_text().is_some() && text(reply).contains(part)
}
