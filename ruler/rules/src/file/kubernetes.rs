//! Finds rule groups in the Prometheus Operator's `PrometheusRule` resources.

use tricord_yaml::{FieldReader, MapFields, SourcePosition, YamlNode};

const RULE_KIND: &str = "PrometheusRule";

/// The groups of one `PrometheusRule`.
pub(super) struct RuleResource<'a> {
    /// `namespace/name`, or `name` if the resource has no namespace.
    pub(super) id: String,
    pub(super) position: SourcePosition,
    pub(super) groups: &'a [YamlNode],
}

/// Returns whether a document is a Kubernetes resource and not a Prometheus rule file.
pub(super) fn is_resource(root: &YamlNode) -> bool {
    let fields = peek(root, &["kind", "groups"]);
    fields.get("kind").is_some() && fields.get("groups").is_none()
}

/// Returns the `PrometheusRule` resources in `nodes` and in any lists among them. Other kinds are errors.
pub(super) fn rule_resources<'a>(reader: &mut FieldReader, nodes: &'a [YamlNode]) -> Vec<RuleResource<'a>> {
    let mut resources = Vec::new();
    for node in nodes {
        let header = peek(node, &["kind"]);
        match reader.string(&header, "kind").unwrap_or_default().as_str() {
            RULE_KIND => resources.push(rule_resource(reader, node)),
            "List" | "PrometheusRuleList" => {
                let fields = reader.fields(node, "a List", &["apiVersion", "kind", "metadata", "items"]);
                let items = reader.list(&fields, "items");
                resources.extend(rule_resources(reader, items));
            }
            kind => {
                let message = format!("unsupported resource kind {kind:?}; expected {RULE_KIND} or List");
                reader.report_error(header.position_of("kind"), message);
            }
        }
    }
    resources
}

fn rule_resource<'a>(reader: &mut FieldReader, node: &'a YamlNode) -> RuleResource<'a> {
    let fields =
        reader.fields(node, "a PrometheusRule", &["apiVersion", "kind", "metadata", "spec", "status"]);
    let mut id_parts: Vec<String> = Vec::new();
    if let Some(metadata) = fields.get("metadata") {
        let keys = ["namespace", "name"];
        let metadata = peek(metadata, &keys);
        id_parts.extend(keys.into_iter().filter_map(|key| reader.string(&metadata, key)));
    }
    let id = id_parts.join("/");
    let Some(spec) = fields.get("spec") else {
        reader.report_error(node.position, "the PrometheusRule has no spec; put the groups in spec.groups");
        return RuleResource { id, position: node.position, groups: &[] };
    };
    let spec = reader.fields(spec, "the spec of a PrometheusRule", &["groups"]);
    RuleResource { id, position: node.position, groups: reader.list(&spec, "groups") }
}

/// Returns the named fields of a map without validating the rest.
fn peek<'a>(node: &'a YamlNode, names: &[&str]) -> MapFields<'a> {
    FieldReader::default().fields(node, "the map", names)
}
