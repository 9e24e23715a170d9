//! Checks that the top-level modules of a crate do not import each other in a cycle.
//!
//! Test code is exempt. Paths inside macro calls are not seen, but the `use` declarations that they rely on
//! are.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use syn::visit::{self, Visit};
use syn::{Attribute, Item, ItemMod, ItemUse, Meta, UseTree};

use super::{DependencyGraph, packages, short_name};

/// Crates whose modules may still import each other. Remove a crate from this list when its cycles are gone.
const CRATES_WITH_CYCLES: &[&str] = &["replication"];

/// Collects the names directly below the crate root that a module and its submodules refer to.
struct ImportCollector {
    /// The directory with the files of the current module's submodules.
    dir: PathBuf,
    /// The number of `super` segments that lead from the current module to the crate root.
    depth: usize,
    names: BTreeSet<String>,
}

impl ImportCollector {
    fn add(&mut self, path: &[String]) {
        let supers = path.iter().take_while(|segment| *segment == "super").count();
        let prefix = if path[0] == "crate" { 1 } else { supers };
        if path[0] == "crate" || supers == self.depth {
            self.names.extend(path.get(prefix).cloned());
        }
    }
}

impl Visit<'_> for ImportCollector {
    fn visit_item_mod(&mut self, module: &ItemMod) {
        if is_test_only(&module.attrs) {
            return;
        }
        self.dir.push(module.ident.to_string());
        self.depth += 1;
        match module.content {
            Some(_) => visit::visit_item_mod(self, module),
            None => self.visit_file(&parse(&self.dir.with_extension("rs"))),
        }
        self.depth -= 1;
        self.dir.pop();
    }

    fn visit_item_use(&mut self, declaration: &ItemUse) {
        if !is_test_only(&declaration.attrs) {
            use_paths(&declaration.tree).iter().for_each(|path| self.add(path));
        }
    }

    fn visit_path(&mut self, path: &syn::Path) {
        self.add(&path.segments.iter().map(|segment| segment.ident.to_string()).collect::<Vec<_>>());
        visit::visit_path(self, path);
    }
}

fn parse(file: &Path) -> syn::File {
    let source = fs::read_to_string(file).unwrap_or_else(|error| panic!("{}: {error}", file.display()));
    syn::parse_file(&source).unwrap()
}

fn is_test_only(attributes: &[Attribute]) -> bool {
    attributes.iter().any(|attribute| {
        matches!(&attribute.meta, Meta::List(list) if list.path.is_ident("cfg") && list.tokens.to_string() == "test")
    })
}

/// Expands a `use` tree into its paths.
fn use_paths(tree: &UseTree) -> Vec<Vec<String>> {
    match tree {
        UseTree::Path(path) => {
            let prefixed = |rest| [vec![path.ident.to_string()], rest].concat();
            use_paths(&path.tree).into_iter().map(prefixed).collect()
        }
        UseTree::Name(name) => vec![vec![name.ident.to_string()]],
        UseTree::Rename(rename) => vec![vec![rename.ident.to_string()]],
        UseTree::Glob(_) => vec![vec!["*".to_owned()]],
        UseTree::Group(group) => group.items.iter().flat_map(use_paths).collect(),
    }
}

/// Returns the imports between the top-level modules of the crate with this root file.
fn module_graph(root_file: &Path) -> DependencyGraph {
    let root = parse(root_file);
    let modules: BTreeMap<String, &ItemMod> = (root.items.iter())
        .filter_map(|item| match item {
            Item::Mod(module) => Some((module.ident.to_string(), module)),
            _ => None,
        })
        .collect();
    // A name that the root imports or re-exports belongs to the module that defines it.
    let mut owners: BTreeMap<String, String> =
        modules.keys().map(|name| (name.clone(), name.clone())).collect();
    for item in &root.items {
        let Item::Use(declaration) = item else { continue };
        for path in use_paths(&declaration.tree) {
            let owner = path.iter().find(|segment| !["crate", "self"].contains(&segment.as_str())).unwrap();
            owners.entry(path.last().unwrap().clone()).or_insert_with(|| owner.clone());
        }
    }

    let mut graph = DependencyGraph::new();
    for (name, module) in &modules {
        let dir = root_file.parent().unwrap().to_owned();
        let mut collector = ImportCollector { dir, depth: 0, names: BTreeSet::new() };
        collector.visit_item_mod(module);
        let imports = collector.names.iter().filter_map(|used| owners.get(used));
        graph.insert(name.clone(), imports.filter(|owner| *owner != name).cloned().collect());
    }
    graph
}

/// Returns the modules that are part of a cycle.
fn modules_in_cycles(graph: &DependencyGraph) -> Vec<&str> {
    let reaches_itself = |start: &&String| {
        let mut reached = BTreeSet::new();
        let mut pending: Vec<&String> = graph[*start].iter().collect();
        while let Some(module) = pending.pop() {
            if reached.insert(module) {
                pending.extend(graph.get(module).into_iter().flatten());
            }
        }
        reached.contains(start)
    };
    graph.keys().filter(reaches_itself).map(String::as_str).collect()
}

#[test]
fn top_level_modules_have_no_import_cycles() {
    let mut failures = Vec::new();
    for package in packages().into_iter().filter(|package| package["targets"][0]["kind"][0] != "test") {
        let name = short_name(&package);
        let graph = module_graph(Path::new(package["targets"][0]["src_path"].as_str().unwrap()));
        let cyclic = modules_in_cycles(&graph);
        match (cyclic.is_empty(), CRATES_WITH_CYCLES.contains(&name.as_str())) {
            (false, false) => failures.extend(cyclic.iter().map(|module| {
                let imports = graph[*module].iter().filter(|import| cyclic.contains(&import.as_str()));
                format!("{}: {module} imports {:?}", package["name"], imports.collect::<Vec<_>>())
            })),
            (true, true) => failures.push(format!("{name} has no cycle; remove it from CRATES_WITH_CYCLES")),
            _ => {}
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
fn storage_signals_are_imported_only_by_higher_layers() {
    let signals = ["metrics", "traces", "logs", "profiles"];
    let higher_layers = ["shard", "store_core", "flusher", "compactor", "recovery", "reader", "store"];

    let storage = packages().into_iter().find(|package| short_name(package) == "storage").unwrap();
    let graph = module_graph(Path::new(storage["targets"][0]["src_path"].as_str().unwrap()));
    for signal in signals {
        assert!(graph["shard"].contains(signal), "shard does not import {signal}");
        for (module, imports) in &graph {
            let is_higher = higher_layers.contains(&module.as_str());
            assert!(is_higher || !imports.contains(signal), "{module} imports {signal}");
        }
    }
}

#[test]
fn cycles_are_found_through_submodules_and_re_exports() {
    let dir = tempfile::tempdir().unwrap();
    fs::create_dir(dir.path().join("a")).unwrap();
    for (file, source) in [
        ("lib.rs", "mod a; mod b; mod c; mod d; pub use c::Exported;"),
        ("a.rs", "mod inner; #[cfg(test)] mod tests { use crate::d::D; }"),
        ("a/inner.rs", "use super::super::b::{B, Other};"),
        ("b.rs", "fn f(_: crate::Exported) {}"),
        ("c.rs", "use crate::{a::A, Missing};"),
        ("d.rs", "use super::a::A;"),
    ] {
        fs::write(dir.path().join(file), source).unwrap();
    }
    assert_eq!(modules_in_cycles(&module_graph(&dir.path().join("lib.rs"))), ["a", "b", "c"]);
}
