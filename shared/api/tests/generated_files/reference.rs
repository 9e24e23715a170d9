//! Renders the route tables of the HTTP API reference.

use tricord_api::openapi::permission_name;
use tricord_api::routes::GROUPS;
use tricord_api::{RouteEntry, RouteGroup};
use tricord_auth::RouteOption;

const END_MARKER: &str = "<!-- end of generated routes -->";

/// Replaces the text between the markers of each group.
pub(crate) fn replace_tables(page: &str) -> String {
    let mut page = page.to_owned();
    for group in GROUPS {
        let marker = format!("<!-- generated from shared/api/src/routes/{}.rs -->\n", group.name);
        let start = page.find(&marker).unwrap_or_else(|| panic!("the page lacks {marker}")) + marker.len();
        let end = start + page[start..].find(END_MARKER).unwrap();
        page.replace_range(start..end, &render_table(group));
    }
    page
}

fn render_table(group: &RouteGroup) -> String {
    let mut text = "\n| Method | Path | Purpose | Permission |\n|---|---|---|---|\n".to_owned();
    text.extend(group.entries.iter().map(render_row));

    for entries in group.entries.chunk_by(|left, right| left.route.prefixes == right.route.prefixes) {
        let (prefix, aliases) = entries[0].route.prefixes.split_first().unwrap();
        if aliases.is_empty() {
            continue;
        }

        let [first, last] = [0, entries.len() - 1].map(|index| entries[index].route.paths[0]);
        let subject = match entries.len() {
            1 => format!("`{first}` is"),
            count if count == group.entries.len() => "These routes are".to_owned(),
            _ => format!("The routes from `{first}` to `{last}` are"),
        };
        let replaced = if prefix.is_empty() { String::new() } else { format!(" instead of `{prefix}`") };
        text += &format!("\n{subject} also served under `{}`{replaced}.\n", aliases.join("` or `"));
    }

    text + "\n"
}

fn render_row(entry: &RouteEntry) -> String {
    let route = entry.route;
    let methods = if route.options.contains(&RouteOption::Grpc) {
        vec!["gRPC"]
    } else {
        route.methods.iter().map(|method| method.as_str()).collect()
    };
    let paths = route.full_paths()[..route.paths.len()].join("`, `");

    format!(
        "| {} | `{paths}` | {} | {} |\n",
        methods.join(", "),
        entry.summary,
        permission_name(route.access)
    )
}
