//! The spellings that people and templates give a scenario: numbers in quotes, capitals, `yes`, one value for a list.

use redoubt_vip_hook::config::from_yaml;
use serde::de::DeserializeOwned;
use serde_yaml::{Mapping, Value};

/// Keys whose values are kept as they are written.
const TEXTS: [&str; 5] = ["description", "init-options", "node-config", "redoubt-config", "sentinel-config"];
const LISTS: [&str; 8] = [
    "init-options",
    "modes",
    "target-sync-replicas",
    "faults",
    "clients",
    "node-config",
    "redoubt-config",
    "sentinel-config",
];

/// Reads a scenario's YAML, and accepts numbers in quotes, capitals, `yes`, and one value for a list.
pub(super) fn read<T: DeserializeOwned>(yaml: &str) -> Result<T, String> {
    let written: Value = from_yaml(yaml)?;
    let plain = respell(written.clone())?;
    if plain == written {
        return from_yaml(yaml);
    }
    // Drop the error's line number, which refers to the normalised text and would mislead. The error still names the
    // key.
    let text = serde_yaml::to_string(&plain).map_err(|error| error.to_string())?;
    from_yaml(&text).map_err(|error| error.rsplit_once(" at line ").map_or(&*error, |(what, _)| what).into())
}

fn respell(value: Value) -> Result<Value, String> {
    Ok(match value {
        Value::String(text) => scalar(&text),
        Value::Number(number) if number.is_f64() => scalar(&number.to_string()),
        Value::Sequence(items) => Value::Sequence(items.into_iter().map(respell).collect::<Result<_, _>>()?),
        Value::Mapping(entries) => {
            let mut plain = Mapping::new();
            for (key, value) in entries {
                let key = word(key.as_str().ok_or("a key is a word such as `faults`")?);
                let mut value = if TEXTS.contains(&&*key) { value } else { respell(value)? };
                if LISTS.contains(&&*key) && !value.is_sequence() && !value.is_null() {
                    value = Value::Sequence(vec![value]);
                }
                if plain.insert(key.clone().into(), value).is_some() {
                    return Err(format!("the key `{key}` stands twice: remove one"));
                }
            }
            Value::Mapping(plain)
        }
        other => other,
    })
}

fn scalar(text: &str) -> Value {
    let digits = text.trim().replace('_', "");
    if let Ok(number) = digits.strip_suffix(".0").unwrap_or(&digits).parse::<i64>() {
        return number.into();
    }
    match word(text).as_str() {
        "true" | "yes" | "on" => true.into(),
        "false" | "no" | "off" => false.into(),
        word => word.into(),
    }
}

fn word(text: &str) -> String {
    text.trim().to_ascii_lowercase().replace('_', "-")
}
