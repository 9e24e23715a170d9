//! Files with rules: read at the start, and looked at again while the process runs.

use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, bail};

use crate::process::Process;

/// How often a file is looked at. What it says counts, not its time: a mounted ConfigMap changes by a link.
const LOOK_EVERY: Duration = Duration::from_secs(5);
/// How long a change must have stood: it may still be written.
const SETTLE: Duration = Duration::from_millis(200);
const MAX_BYTES: u64 = 1 << 20;

/// All that rules of some kind are made of.
pub(crate) trait Content: Clone + PartialEq + Send + 'static {
    /// The rules.
    type Rules: Send + 'static;
    /// What they are called.
    const NAME: &'static str;

    /// Reads it.
    fn read(path: &Path) -> Result<Self>;

    /// Makes the rules of it.
    fn rules(&self) -> Result<Self::Rules>;
}

/// Reads a file of rules, which is never large.
pub(crate) fn read(path: &Path) -> Result<Vec<u8>> {
    let mut bytes = Vec::new();
    File::open(path)?.take(MAX_BYTES + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > MAX_BYTES {
        bail!("it has more than {MAX_BYTES} bytes");
    }
    Ok(bytes)
}

/// Reads a YAML file in UTF-8 or UTF-16.
pub(crate) fn read_text(path: &Path) -> Result<String> {
    Ok(tricord_yaml::decode(&read(path)?)?)
}

/// A file whose rules are in force.
pub(crate) struct RulesFile<C: Content> {
    path: PathBuf,
    content: C,
    pub(crate) rules: C::Rules,
}

impl<C: Content> RulesFile<C> {
    /// Reads the file that a setting names, if it does. What is wrong there from the beginning is an error of the start.
    pub(crate) fn open(path: &Path) -> Result<Option<Self>> {
        if path.as_os_str().is_empty() { Ok(None) } else { Self::load(path).map(Some) }
    }

    /// Reads a file.
    pub(crate) fn load(path: &Path) -> Result<Self> {
        let read = C::read(path).and_then(|content| Ok((content.rules()?, content)));
        let (rules, content) = read.with_context(|| format!("{} {}", C::NAME, path.display()))?;
        Ok(Self { path: path.to_owned(), content, rules })
    }

    /// Puts its rules in force, and follows the file until shutdown. A gauge tells whether what it says now is in force.
    pub(crate) fn follow(
        self,
        process: &mut Process,
        gauge: &str,
        mut put_in_force: impl FnMut(C::Rules) + Send + 'static,
    ) {
        let Self { path, content, rules } = self;
        let is_good = process
            .metrics
            .gauge(gauge, &format!("Whether the file with {} is in force as it is now", C::NAME));
        is_good.set(1);
        put_in_force(rules);
        let shutdown = process.front.clone();
        process.on_front(async move {
            let (mut in_force, mut told) = (content, None);
            while tokio::time::timeout(LOOK_EVERY, shutdown.cancelled()).await.is_err() {
                let known = (path.clone(), in_force.clone());
                let changed = tricord_runtime::blocking(move || changed(&known.0, &known.1)).await;
                let error = match changed {
                    Ok(None) => {
                        if told.is_some() {
                            tracing::info!(
                                file = %path.display(), "the file with {} says again what is in force", C::NAME
                            );
                        }
                        None
                    }
                    Ok(Some((content, rules))) => {
                        tracing::info!(file = %path.display(), "the file with {} has changed, and is in force", C::NAME);
                        put_in_force(rules);
                        in_force = content;
                        None
                    }
                    Err(error) => Some(format!("{error:#}")),
                };
                if let Some(error) = error.as_ref().filter(|error| told.as_ref() != Some(*error)) {
                    tracing::error!(
                        file = %path.display(), error, "the file with {} is wrong: the former ones stay in force", C::NAME
                    );
                }
                is_good.set(error.is_none().into());
                told = error;
            }
            Ok(())
        });
    }
}

/// What the file says now, unless that is in force.
fn changed<C: Content>(path: &Path, in_force: &C) -> Result<Option<(C, C::Rules)>> {
    if C::read(path).is_ok_and(|content| content == *in_force) {
        return Ok(None);
    }
    std::thread::sleep(SETTLE);
    let content = C::read(path)?;
    if content == *in_force {
        return Ok(None);
    }
    let rules = content.rules()?;
    Ok(Some((content, rules)))
}
