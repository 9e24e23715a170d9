//! Shrinks JSON to a size limit, by clipping long strings and dropping whole items from the ends of lists.

use std::collections::BTreeMap;

use serde_json::Value;

/// The number of items that were left out of each list, by the list's path. The key `characters` counts the
/// characters that were clipped from strings.
pub(crate) type Omissions = BTreeMap<String, usize>;

/// Strings are not clipped below this length, so that IDs, names and times stay intact.
const MIN_STRING_BYTES: usize = 120;

/// Shrinks `data` until it and `omissions` together serialize to at most `max_bytes`.
///
/// The stages lose more and more: clip very long strings, shorten the largest lists down to one item, clip all
/// long strings, and empty the lists. If that is not enough, `data` becomes null.
pub(crate) fn shrink(data: &mut Value, omissions: &mut Omissions, max_bytes: usize) {
    // A clipped query would be invalid, so the first stage keeps queries intact.
    let stages = [((max_bytes / 8).max(MIN_STRING_BYTES), "query", 1), (MIN_STRING_BYTES, "", 0)];
    for (max_string_bytes, exempt_field, min_items) in stages {
        if excess_bytes(data, omissions, max_bytes) == 0 {
            return;
        }
        let clipped = clip_strings(data, max_string_bytes, exempt_field);
        record_omission(omissions, "characters", clipped);
        drop_items(data, omissions, max_bytes, min_items);
    }
    if excess_bytes(data, omissions, max_bytes) > 0 {
        *data = Value::Null;
        *omissions = Omissions::from([("data".to_owned(), 1)]);
    }
}

/// Adds `count` to the omissions of `path`.
pub(crate) fn record_omission(omissions: &mut Omissions, path: &str, count: usize) {
    if count > 0 {
        *omissions.entry(path.to_owned()).or_default() += count;
    }
}

/// Clips `text` to `max_bytes`, including a final ellipsis. Returns the number of removed characters.
pub(crate) fn clip(text: &mut String, max_bytes: usize) -> usize {
    if text.len() <= max_bytes {
        return 0;
    }
    let limit = max_bytes.saturating_sub('…'.len_utf8());
    let end = text.floor_char_boundary(limit);
    let removed = text[end..].chars().count();
    text.truncate(end);
    text.push('…');
    removed
}

/// Returns the length of a value as compact JSON.
pub(crate) fn json_bytes(value: &impl serde::Serialize) -> usize {
    serde_json::to_vec(value).map_or(0, |json| json.len())
}

fn excess_bytes(data: &Value, omissions: &Omissions, max_bytes: usize) -> usize {
    (json_bytes(data) + json_bytes(omissions)).saturating_sub(max_bytes)
}

fn clip_strings(value: &mut Value, max_bytes: usize, exempt_field: &str) -> usize {
    match value {
        Value::String(text) => clip(text, max_bytes),
        Value::Array(list) => list.iter_mut().map(|item| clip_strings(item, max_bytes, exempt_field)).sum(),
        Value::Object(fields) => {
            let clippable = fields.iter_mut().filter(|(name, _)| name.as_str() != exempt_field);
            clippable.map(|(_, field)| clip_strings(field, max_bytes, exempt_field)).sum()
        }
        _ => 0,
    }
}

/// A list that can be shortened.
struct ListCandidate<'a> {
    /// The names of the enclosing fields, separated by dots.
    path: String,
    list: &'a mut Vec<Value>,
}

/// Repeatedly shortens the largest list that has more than `min_items` items. Each round removes about a quarter
/// of that list at most, so that lists of similar size shrink evenly.
fn drop_items(data: &mut Value, omissions: &mut Omissions, max_bytes: usize, min_items: usize) {
    loop {
        let excess = excess_bytes(data, omissions, max_bytes);
        if excess == 0 {
            return;
        }
        let mut candidates = Vec::new();
        collect_lists(data, "", min_items, &mut candidates);
        let sized = candidates.into_iter().map(|candidate| (json_bytes(&*candidate.list), candidate));
        let Some((bytes, ListCandidate { path, list })) = sized.max_by_key(|(bytes, _)| *bytes) else {
            return;
        };
        // No list can be larger than the whole result, so one round removes all of that surplus.
        let goal = excess.min(bytes / 4).max(bytes.saturating_sub(max_bytes)).max(1);
        let (original_len, mut freed) = (list.len(), 0);
        while freed < goal && list.len() > min_items {
            freed += list.pop().map_or(0, |item| json_bytes(&item) + 1);
        }
        record_omission(omissions, &path, original_len - list.len());
    }
}

/// Collects the outermost lists that have more than `min_items` items.
fn collect_lists<'a>(value: &'a mut Value, path: &str, min_items: usize, found: &mut Vec<ListCandidate<'a>>) {
    match value {
        Value::Array(list) => {
            if list.len() > min_items {
                found.push(ListCandidate { path: path.to_owned(), list });
            } else {
                for item in list {
                    collect_lists(item, path, min_items, found);
                }
            }
        }
        Value::Object(fields) => {
            for (name, field) in fields {
                let path = if path.is_empty() { name.clone() } else { format!("{path}.{name}") };
                collect_lists(field, &path, min_items, found);
            }
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn check(mut data: Value, max_bytes: usize) -> (Value, Omissions) {
        let mut omissions = Omissions::new();
        shrink(&mut data, &mut omissions, max_bytes);
        assert!(json_bytes(&data) + json_bytes(&omissions) <= max_bytes, "{data} {omissions:?}");
        (data, omissions)
    }

    #[test]
    fn keeps_data_that_fits() {
        let data = json!({"lines": ["x".repeat(900)]});
        assert_eq!(check(data.clone(), 1000), (data, Omissions::new()));
    }

    #[test]
    fn drops_the_last_items_of_the_largest_list_and_counts_them() {
        let (data, omissions) =
            check(json!({"alerts": [1, 2, 3], "values": (0..5000).collect::<Vec<u32>>()}), 1000);
        let kept = data["values"].as_array().unwrap().len();
        assert_eq!(data, json!({"alerts": [1, 2, 3], "values": (0..kept).collect::<Vec<usize>>()}));
        assert_eq!(omissions, Omissions::from([("values".to_owned(), 5000 - kept)]));
        assert!(json_bytes(&data) > 950, "{data}");
    }

    #[test]
    fn shortens_nested_lists_before_it_drops_the_first_item() {
        let cause = json!({"evidence": vec!["e".repeat(100); 20]});
        let (data, omissions) = check(json!({"causes": [cause, cause]}), 1000);
        assert_eq!(omissions["causes"], 1);
        assert_eq!(
            data["causes"][0]["evidence"].as_array().unwrap().len() + omissions["causes.evidence"],
            20
        );
    }

    #[test]
    fn clips_text_at_character_boundaries_but_not_queries() {
        let query = "q".repeat(400);
        let (data, omissions) = check(json!({"line": "é".repeat(1000), "query": query}), 1000);
        assert_eq!(data, json!({"line": "é".repeat(61) + "…", "query": query}));
        assert_eq!(omissions["characters"], 939);
    }

    #[test]
    fn drops_what_cannot_be_shortened() {
        let labels = Value::Object((0..500).map(|index| (format!("label_{index}"), json!("a"))).collect());
        assert_eq!(check(json!({"series": [labels]}), 1000).0, json!({"series": []}));
        assert_eq!(check(labels, 1000), (Value::Null, Omissions::from([("data".to_owned(), 1)])));
    }
}
