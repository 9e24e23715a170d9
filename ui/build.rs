//! Bundles the TypeScript sources in `web/` and writes `bundle.rs`, the table of the files to embed.
//!
//! `TRICORD_UI_DIST` names a prebuilt bundle, which makes Node.js unnecessary. If bundling fails, the crate
//! is built without the UI, unless `TRICORD_UI_REQUIRED` is `1`. The script writes only to `OUT_DIR`.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

const MIN_NODE_VERSION: u32 = 18;
const LOCKFILE: &str = "package-lock.json";
/// The files and directories in `web/` that the bundler reads.
const INPUTS: [&str; 6] = ["package.json", LOCKFILE, ".npmrc", "tsconfig.json", "build.mjs", "src"];

fn main() {
    if let Err(error) = embed() {
        report("error", &error.to_string());
    }
}

/// Prints a Cargo `warning` or `error`. An error fails the build.
fn report(level: &str, message: &str) {
    for line in message.lines().filter(|line| !line.trim().is_empty()) {
        println!("cargo::{level}={line}");
    }
}

fn embed() -> Result<()> {
    let out_dir = PathBuf::from(env::var("OUT_DIR")?);
    println!("cargo::rerun-if-env-changed=TRICORD_UI_DIST");
    let table = match env::var_os("TRICORD_UI_DIST").filter(|dist| !dist.is_empty()).map(PathBuf::from) {
        Some(dist) => prebuilt_table(&dist).map_err(|error| format!("invalid TRICORD_UI_DIST: {error}"))?,
        None => match bundle(&out_dir) {
            Ok(dist) => file_table(&dist)?,
            Err(error) => empty_table(&out_dir, &error.to_string())?,
        },
    };
    Ok(fs::write(out_dir.join("bundle.rs"), table)?)
}

fn prebuilt_table(dist: &Path) -> Result<String> {
    if dist.is_relative() {
        return Err(format!("{} is not an absolute path", dist.display()).into());
    }
    println!("cargo::rerun-if-changed={}", dist.display());
    file_table(dist)
}

/// Returns the table of a build without the UI, or an error if the UI is required.
fn empty_table(out_dir: &Path, reason: &str) -> Result<String> {
    if env::var("TRICORD_UI_REQUIRED").is_ok_and(|value| value == "1") {
        let hint = "to build without the web UI, set TRICORD_UI_REQUIRED=0";
        return Err(format!("cannot build the web UI: {reason}\n{hint}").into());
    }
    report("warning", &format!("building without the web UI: {reason}"));
    // Cargo reruns the script in every build while a watched file is missing, so the UI appears as soon as
    // Node.js or the network does. This also makes it unnecessary to watch PATH and TRICORD_UI_REQUIRED, which
    // would rebuild the binary whenever they differ between two commands.
    println!("cargo::rerun-if-changed={}", out_dir.join("never-created").display());
    Ok("Bundle { index_html: None, files: &[] }\n".to_owned())
}

/// Bundles a copy of the sources and returns the output directory.
fn bundle(out_dir: &Path) -> Result<PathBuf> {
    check_node_version()?;
    let (web, dist) = (out_dir.join("web"), out_dir.join("dist"));
    // Remove the copies of deleted sources and the assets with outdated hashes.
    for dir in [web.join("src"), dist.clone()].iter().filter(|dir| dir.exists()) {
        fs::remove_dir_all(dir)?;
    }
    fs::create_dir_all(&web)?;
    for input in INPUTS {
        copy_and_watch(&Path::new("web").join(input), &web.join(input))?;
    }
    install_packages(&web)?;
    run(Command::new("node").arg("build.mjs").arg(&dist).current_dir(&web))?;
    Ok(dist)
}

fn check_node_version() -> Result<()> {
    let hint = format!("install Node.js {MIN_NODE_VERSION} or newer and npm, then build again");
    let version = run(Command::new("node").arg("--version")).map_err(|error| format!("{error}; {hint}"))?;
    let major = version.trim_start_matches('v').split('.').next().and_then(|major| major.parse::<u32>().ok());
    if major.is_none_or(|major| major < MIN_NODE_VERSION) {
        return Err(format!("Node.js {} is too old; {hint}", version.trim()).into());
    }
    Ok(())
}

/// Copies a file or directory, except tests and the hidden files of editors.
///
/// Only files are watched, because watching a directory would include its tests. A new source file affects
/// the bundle only after a watched file has been changed to import it.
fn copy_and_watch(from: &Path, to: &Path) -> Result<()> {
    if !from.is_dir() {
        println!("cargo::rerun-if-changed={}", from.display());
        // Unlike `fs::copy`, this leaves the copy writable if the source is read-only.
        return Ok(fs::write(to, read(from)?)?);
    }
    fs::create_dir_all(to)?;
    for name in file_names(from)? {
        if !name.starts_with('.') && !name.contains(".test.") {
            copy_and_watch(&from.join(&name), &to.join(&name))?;
        }
    }
    Ok(())
}

/// Runs `npm ci`, unless it has already succeeded with the same lockfile.
fn install_packages(web: &Path) -> Result<()> {
    let lockfile = read(&web.join(LOCKFILE))?;
    let stamp = web.join("node_modules/.installed-lockfile");
    if fs::read(&stamp).is_ok_and(|installed| installed == lockfile) {
        return Ok(());
    }
    let arguments = ["ci", "--omit=dev", "--ignore-scripts", "--prefer-offline", "--loglevel=error"];
    run(Command::new("npm").args(arguments).current_dir(web))?;
    Ok(fs::write(stamp, lockfile)?)
}

/// Returns a Rust expression of type `Bundle` that embeds the files in `dist`.
fn file_table(dist: &Path) -> Result<String> {
    let (index, assets) = (dist.join("index.html"), dist.join("assets"));
    if !String::from_utf8(read(&index)?)?.contains("__CSP_NONCE__") {
        return Err(format!("{} does not contain the placeholder __CSP_NONCE__", index.display()).into());
    }
    let mut table = format!("Bundle {{\n    index_html: Some(include_str!({index:?})),\n    files: &[\n");
    for name in file_names(&assets)? {
        table.push_str(&format!("        ({name:?}, include_bytes!({:?})),\n", assets.join(&name)));
    }
    Ok(table + "    ],\n}\n")
}

/// Runs a command and returns its standard output.
fn run(command: &mut Command) -> Result<String> {
    // If the system's Node.js is too old, `make deps` has installed another in the cache.
    if let (Ok(cache), Ok(path)) = (env::var("TRICORD_CACHE"), env::var("PATH")) {
        command.env("PATH", format!("{cache}/node/bin:{path}"));
    }

    let program = command.get_program().to_string_lossy().into_owned();
    let output = command.output().map_err(|error| format!("cannot run {program}: {error}"))?;
    if !output.status.success() {
        let stderr = String::from_utf8_lossy(&output.stderr);
        return Err(format!("{program} failed ({})\n{stderr}", output.status).into());
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

fn read(file: &Path) -> Result<Vec<u8>> {
    Ok(fs::read(file).map_err(|error| format!("cannot read {}: {error}", file.display()))?)
}

/// Returns the sorted names in a directory.
fn file_names(dir: &Path) -> Result<Vec<String>> {
    let mut names = Vec::new();
    for entry in fs::read_dir(dir).map_err(|error| format!("cannot read {}: {error}", dir.display()))? {
        names.push(entry?.file_name().to_string_lossy().into_owned());
    }
    names.sort();
    Ok(names)
}
