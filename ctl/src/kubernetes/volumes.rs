//! Lets `storage.size` grow.
//!
//! Kubernetes refuses any change to a StatefulSet's template of claims. So `make-way` deletes the StatefulSet without its
//! pods, Helm makes it anew, and `settle` enlarges the claims that exist. No claim is ever made smaller.

use redoubt_admin::{Result, error};
use serde_json::Value;

use super::Log;
use super::api::Api;
use super::layout::{Layout, set_of};

/// The start of the one entry that may change in the chart's list of fixed values.
const SIZE: &str = "storage.size=";

/// The entries of that list which cannot change.
pub fn without_size(fixed: &str) -> String {
    Vec::from_iter(fixed.split(',').filter(|entry| !entry.starts_with(SIZE))).join(",")
}

/// The list of fixed values with which a StatefulSet was made.
pub fn fixed_of(set: &Value) -> Option<&str> {
    set["metadata"]["annotations"]["redoubt/fixed"].as_str()
}

/// Deletes the StatefulSets that are to get another size. Fails until they are gone.
pub fn make_way(api: &Api, layout: &Layout, fixed: &str) -> Result {
    let (mut outcome, pods) = (Ok(()), layout.pods());
    for set in api.sets()? {
        let name = set["metadata"]["name"].as_str().unwrap_or_default();
        let stays = pods.iter().any(|pod| set_of(pod) == name);
        if stays && fixed_of(&set).is_some_and(|installed| installed != fixed) {
            api.orphan(name)?;
            outcome =
                Err(error!("Replacing the StatefulSet {name} for the new `storage.size`. Its pods run on."));
        }
    }
    outcome
}

/// Enlarges the claims that are smaller than their template. A refusal is only a warning, since some classes of volumes
/// can grow only by being replaced.
pub fn enlarge(api: &Api, layout: &Layout) -> Result {
    let sets = api.sets()?;
    for pod in layout.pods() {
        let Some(set) = sets.iter().find(|set| set["metadata"]["name"] == set_of(&pod)) else { continue };
        let Some(size) = larger_size(&set["spec"]["volumeClaimTemplates"][0], &api.claim(&pod)?) else {
            continue;
        };
        Log::default().say(match api.resize(&pod, size) {
            Ok(()) => format!("The claim data-{pod} now asks for {size}."),
            Err(why) => format!(
                "[WARNING] The claim data-{pod} stays smaller than {size}. If its StorageClass can expand volumes, set \
                 `allowVolumeExpansion` there, and upgrade again. {why}"
            ),
        });
    }
    Ok(())
}

/// The size in a template, if the claim exists and asks for less.
fn larger_size<'a>(template: &'a Value, claim: &Value) -> Option<&'a str> {
    let path = "/spec/resources/requests/storage";
    let (wanted, present) = (template.pointer(path)?.as_str()?, claim.pointer(path)?.as_str()?);
    (bytes(wanted)? > bytes(present)?).then_some(wanted)
}

/// Reads a quantity as the API server writes it.
fn bytes(quantity: &str) -> Option<f64> {
    let number = quantity.trim_end_matches(char::is_alphabetic);
    let unit = &quantity[number.len()..];
    let base: f64 = if unit.ends_with('i') { 1024.0 } else { 1000.0 };
    let power = match unit.trim_end_matches('i') {
        "m" => -1,
        "" => 0,
        "k" | "K" => 1,
        "M" => 2,
        "G" => 3,
        "T" => 4,
        "P" => 5,
        _ => return None,
    };
    Some(number.parse::<f64>().ok()? * base.powi(power))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_claim_only_grows() {
        let claim = |size| serde_json::json!({"spec": {"resources": {"requests": {"storage": size}}}});
        for (small, large) in [("8Gi", "16Gi"), ("8G", "8Gi"), ("1536Mi", "1T"), ("1181116006400m", "2Gi")] {
            assert_eq!(larger_size(&claim(large), &claim(small)), Some(large));
            assert_eq!(larger_size(&claim(small), &claim(large)), None);
        }
        assert_eq!(larger_size(&claim("1Gi"), &claim("1073741824")), None);
        assert_eq!(larger_size(&claim("1Gi"), &Value::Null), None);
    }
}
