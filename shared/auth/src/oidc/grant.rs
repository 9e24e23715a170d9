//! Matches a user's claims against the OIDC grants of the access file.

use std::collections::{BTreeMap, BTreeSet};
use std::iter::once;

use serde::Deserialize;
use serde_json::Value;
use tricord_model::Permission;

use crate::permissions::Permissions;

/// Claims that OAuth defines as space-separated lists. In any other claim a space is part of the value.
const SPACE_SEPARATED_CLAIMS: [&str; 2] = ["scope", "scp"];
/// Claims that many providers let users change.
const EDITABLE_CLAIMS: [&str; 5] = ["preferred_username", "name", "nickname", "given_name", "family_name"];
/// Each claim, with a claim that says whether it is verified. Entra ID uses `xms_edov`.
const VERIFICATION_CLAIMS: [(&str, &str); 3] =
    [("email", "email_verified"), ("email", "xms_edov"), ("phone_number", "phone_number_verified")];

/// The permissions for users who have the given claim values.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct OidcGrant {
    /// The name of the claim. Dots select nested claims.
    claim: String,
    /// The value that the claim must equal or contain.
    value: String,
    /// Further claims and values that must match too.
    #[serde(default)]
    require: BTreeMap<String, String>,
    tenants: BTreeSet<String>,
    rights: BTreeSet<Permission>,
}

impl OidcGrant {
    pub(super) fn to_permissions(&self) -> Permissions {
        Permissions::new(self.tenants.clone(), self.rights.clone())
    }

    /// Returns the name and value of each claim that a user must have.
    pub(super) fn conditions(&self) -> impl Iterator<Item = (&String, &String)> {
        once((&self.claim, &self.value)).chain(&self.require)
    }

    pub(super) fn matches_claims(&self, claims: &Value) -> bool {
        self.conditions().all(|(name, expected)| {
            find_claim(claims, name).is_some_and(|value| contains_value(name, value, expected))
        })
    }

    /// Returns the names of the grant's claims that the user does not have at all.
    pub(super) fn missing_claims(&self, claims: &Value) -> impl Iterator<Item = &String> {
        self.conditions().map(|(name, _)| name).filter(|name| find_claim(claims, name).is_none())
    }

    /// Returns whether `claims` lack a claim of the grant, or do not say whether it is verified.
    pub(super) fn needs_userinfo(&self, claims: &Value) -> bool {
        self.conditions().any(|(name, _)| {
            let mut flags = verification_flags(claims, name).peekable();
            let lacks_verification = flags.peek().is_some() && flags.all(Value::is_null);
            lacks_verification || find_claim(claims, name).is_none()
        })
    }

    pub(super) fn warn_about_editable_claims(&self) {
        for (claim, _) in self.conditions().filter(|(name, _)| EDITABLE_CLAIMS.contains(&name.as_str())) {
            tracing::warn!(
                claim,
                "an OIDC grant uses a claim that users may be able to change; use sub or a group"
            );
        }
    }
}

/// Removes the claims that the provider marks as unverified, because users can set them to any value.
pub(super) fn discard_unverified(claims: &mut Value) {
    for (name, _) in VERIFICATION_CLAIMS {
        if is_unverified(claims, name)
            && let Some(fields) = claims.as_object_mut()
        {
            fields.remove(name);
        }
    }
}

/// Returns why the claim `name` is missing, if the other claims say so.
pub(super) fn explain_missing_claim(claims: &Value, name: &str) -> Option<String> {
    if is_unverified(claims, name) {
        return Some(format!("the provider marks the claim {name} as unverified"));
    }

    let is_omitted =
        claims["_claim_names"].get(name).is_some() || name == "groups" && claims["hasgroups"] == true;
    is_omitted.then(|| {
        format!(
            "the provider omitted the claim {name} because it has too many values; grant access by app roles"
        )
    })
}

fn is_unverified(claims: &Value, name: &str) -> bool {
    // Some providers send the flag as a string.
    verification_flags(claims, name).any(|flag| !flag.is_null() && *flag != true && *flag != "true")
}

fn verification_flags<'a>(claims: &'a Value, name: &str) -> impl Iterator<Item = &'a Value> {
    VERIFICATION_CLAIMS.iter().filter(move |(claim, _)| *claim == name).map(|(_, flag)| &claims[flag])
}

/// Looks up a path. Each of its names may contain dots too, as in `kubernetes.io.namespace`.
fn find_claim<'a>(claims: &'a Value, path: &str) -> Option<&'a Value> {
    let find_nested = |(dot, _): (usize, &str)| find_claim(claims.get(&path[..dot])?, &path[dot + 1..]);
    claims.get(path).or_else(|| path.match_indices('.').find_map(find_nested))
}

fn contains_value(name: &str, value: &Value, expected: &str) -> bool {
    match value {
        Value::String(text) if text == expected => true,
        // Directories keep the spelling that was typed. Unicode case folding would equate different addresses.
        Value::String(text) if name == "email" => text.eq_ignore_ascii_case(expected),
        Value::String(text) => {
            SPACE_SEPARATED_CLAIMS.contains(&name) && text.split(' ').any(|word| word == expected)
        }
        Value::Bool(flag) => expected.parse() == Ok(*flag),
        Value::Number(number) => number.to_string() == expected,
        // The keys of an object in an array are field names, and not roles.
        Value::Array(elements) => {
            elements.iter().any(|element| !element.is_object() && contains_value("", element, expected))
        }
        Value::Object(roles) => roles.get(expected).is_some_and(|role| role.is_object() || *role == true),
        Value::Null => false,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn matches(conditions: &str, mut claims: Value) -> bool {
        let grant: OidcGrant =
            tricord_yaml::from_str(&format!("{{{conditions}, tenants: [], rights: []}}")).unwrap();

        discard_unverified(&mut claims);
        grant.matches_claims(&claims)
    }

    #[test]
    fn only_scope_claims_are_split_at_spaces() {
        for (claim, value, text, expected) in [
            ("groups", "sre", "former sre staff", false),
            ("groups", "sre", "sre", true),
            ("groups", "site reliability", "site reliability", true),
            ("scope", "metrics", "openid metrics", true),
            ("scp", "metrics", "metrics openid", true),
            ("scope", "metrics", "openid metrics:read", false),
        ] {
            let conditions = format!("claim: {claim}, value: {value}");
            assert_eq!(matches(&conditions, json!({ claim: text })), expected, "{claim}: {text}");
        }
    }

    #[test]
    fn claims_match_in_the_forms_that_providers_send() {
        for (conditions, claims, expected) in [
            ("claim: roles, value: sre", json!({"roles": {"sre": {"1": "example.com"}}}), true),
            ("claim: roles, value: sre", json!({"roles": {"sre": true}}), true),
            ("claim: roles, value: sre", json!({"roles": {"sre": false}}), false),
            ("claim: roles, value: sre", json!({"roles": {"guest": "sre"}}), false),
            ("claim: roles, value: sre", json!({"roles": [{"sre": {}}]}), false),
            ("claim: email, value: ops@example.com", json!({"email": "Ops@Example.com"}), true),
            ("claim: email, value: k@example.com", json!({"email": "\u{212a}@example.com"}), false),
            ("claim: sub, value: a", json!({"sub": "A"}), false),
            ("claim: admin, value: true", json!({"admin": true}), true),
            ("claim: admin, value: true", json!({"admin": false}), false),
            ("claim: teams, value: 12", json!({"teams": [12]}), true),
            ("claim: teams, value: 12", json!({"teams": [123]}), false),
            ("claim: kubernetes.io.namespace, value: a", json!({"kubernetes.io": {"namespace": "a"}}), true),
            ("claim: a, value: x, require: {b: y}", json!({"a": "x", "b": "y"}), true),
            ("claim: a, value: x, require: {b: y}", json!({"a": "x"}), false),
        ] {
            assert_eq!(matches(conditions, claims.clone()), expected, "{conditions}: {claims}");
        }
    }

    #[test]
    fn unverified_claims_never_match() {
        for (claim, flag) in VERIFICATION_CLAIMS {
            let conditions = format!("claim: {claim}, value: x");

            for value in [json!(true), json!("true"), Value::Null] {
                assert!(matches(&conditions, json!({ claim: "x", flag: value })), "{flag}: {value}");
            }
            for value in [json!(false), json!("false"), json!(0)] {
                assert!(!matches(&conditions, json!({ claim: "x", flag: value })), "{flag}: {value}");
            }
        }
    }
}
