//! Stores which retention class each tenant has. A wrong assignment must not shorten the retention of any data
//! before the grace period has ended.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, SystemTime};

use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};
use tricord_ingester::TenantLimits;
use tricord_metadata_client::StoredRetention;
use tricord_model::{HumanDuration, PreviousClasses, RetentionClass, Tenant};

use super::json_file;
use crate::config::Settings;

const FILE_NAME: &str = "TENANT_CLASSES";
/// The file with the replaced assignments and their grace periods.
const PREVIOUS_FILE_NAME: &str = "PREVIOUS_TENANT_CLASSES";

/// A retention class. Its period is stored because a later start may also omit the definition of the class.
#[derive(Debug, Serialize, Deserialize)]
struct AssignedClass {
    name: String,
    period: HumanDuration,
}

impl AssignedClass {
    fn new(settings: &Settings, name: &str) -> Option<Self> {
        if name.is_empty() || name == RetentionClass::DEFAULT {
            return Some(Self { name: RetentionClass::DEFAULT.to_owned(), period: settings.retention });
        }
        settings.retention_classes.get(name).map(|period| Self { name: name.to_owned(), period: *period })
    }

    fn age_ms(&self) -> i64 {
        StoredRetention { period: self.period }.age_ms()
    }
}

/// The classes in `ingester.limits`.
#[derive(Debug, Serialize, Deserialize)]
struct ClassAssignments {
    unnamed: AssignedClass,
    named: AssignedClass,
    tenants: BTreeMap<String, AssignedClass>,
}

impl ClassAssignments {
    fn from_settings(settings: &Settings) -> Result<Self> {
        let limits = &settings.ingester.limits;
        let mut tenants = BTreeMap::new();
        for (tenant, limits) in &limits.tenants {
            tenants.insert(tenant.clone(), configured_class(settings, limits)?);
        }

        let unnamed = configured_class(settings, &limits.unnamed)?;
        let named = configured_class(settings, &limits.named)?;
        Ok(Self { unnamed, named, tenants })
    }

    fn to_previous(&self, until: SystemTime) -> PreviousClasses {
        let tenants =
            self.tenants.iter().map(|(tenant, class)| (tenant.clone(), class.name.clone())).collect();
        PreviousClasses { until, unnamed: self.unnamed.name.clone(), named: self.named.name.clone(), tenants }
    }

    /// Returns the classes of `stored` with their grace period, if an assignment has changed.
    fn start_grace_period(&self, stored: &Self, until: SystemTime) -> Option<PreviousClasses> {
        let replaced = stored.to_previous(until);
        (replaced != self.to_previous(until)).then_some(replaced)
    }

    /// Restores the assignments whose omission from `settings` would shorten a tenant's retention.
    fn restore_omitted(&self, settings: &mut Settings) -> Result<()> {
        let mut limits = settings.ingester.limits.clone();
        for (key, previous, group) in
            [("unnamed", &self.unnamed, &mut limits.unnamed), ("named", &self.named, &mut limits.named)]
        {
            let is_omitted = group.retention_class.is_empty();
            restore_class(settings, key, previous, group, is_omitted)?;
        }

        let names: BTreeSet<String> = self.tenants.keys().chain(limits.tenants.keys()).cloned().collect();
        for name in names {
            let Ok(tenant) = Tenant::new(&name) else { continue };
            let fallback = if tenant.is_unnamed() { &self.unnamed } else { &self.named };
            let previous = self.tenants.get(&name).unwrap_or(fallback);
            let is_omitted = limits.tenants.get(&name).is_none_or(|entry| entry.retention_class.is_empty());

            let mut entry = limits.for_tenant(&tenant).clone();
            if restore_class(settings, &format!("tenants.{name}"), previous, &mut entry, is_omitted)? {
                limits.tenants.insert(name, entry);
            }
        }

        settings.ingester.limits = limits;
        Ok(())
    }
}

fn configured_class(settings: &Settings, limits: &TenantLimits) -> Result<AssignedClass> {
    let name = &limits.retention_class;
    AssignedClass::new(settings, name).with_context(|| format!("retention class {name:?} is not defined"))
}

/// Either assigns the `previous` class to `limits` and returns true, or logs the consequence of a change.
fn restore_class(
    settings: &mut Settings,
    key: &str,
    previous: &AssignedClass,
    limits: &mut TenantLimits,
    is_omitted: bool,
) -> Result<bool> {
    let configured = configured_class(settings, limits)?;
    if configured.name == previous.name {
        return Ok(false);
    }

    let setting = format!("ingester.limits.{key}.retention_class");
    let definition = AssignedClass::new(settings, &previous.name);
    let is_shorter = configured.age_ms() < definition.as_ref().unwrap_or(previous).age_ms();
    let should_restore = is_omitted && is_shorter;
    if !should_restore {
        tracing::warn!(
            %setting,
            previous = %previous.name,
            class = %configured.name,
            period = %configured.period,
            "retention class has changed; a longer class also keeps the stored data, and a shorter class applies on \
             disk after querier.retention_grace"
        );
        return Ok(false);
    }

    tracing::warn!(
        %setting,
        class = %previous.name,
        "keeping the stored retention class because the setting is omitted; to change it, set a class or `default`"
    );
    if definition.is_none() {
        settings.retention_classes.insert(previous.name.clone(), previous.period);
    }
    limits.retention_class.clone_from(&previous.name);
    Ok(true)
}

/// Completes `settings` with the assignments of the previous start.
pub(super) fn load(settings: &mut Settings) -> Result<()> {
    let path = settings.data_dir.join(FILE_NAME);
    let describe_error =
        || format!("cannot read {}; check the retention_class settings and delete the file", path.display());
    let stored: Option<ClassAssignments> = json_file::read(&path).with_context(describe_error)?;
    if let Some(stored) = &stored {
        stored.restore_omitted(settings)?;
    }

    let current = ClassAssignments::from_settings(settings)?;
    let now = SystemTime::now();
    let until = now + Duration::from(settings.querier.retention_grace);

    let previous_path = settings.data_dir.join(PREVIOUS_FILE_NAME);
    let previous = json_file::read(&previous_path).with_context(|| {
        format!("cannot read {}; delete it to end the grace periods", previous_path.display())
    })?;
    let mut previous: Vec<PreviousClasses> = previous.unwrap_or_default();
    previous.extend(stored.and_then(|stored| current.start_grace_period(&stored, until)));
    previous.retain(|classes| classes.until > now);
    settings.querier.previous_classes = previous;
    Ok(())
}

/// Stores the assignments. Call it after the data node has accepted them, so that a rejected change leaves no trace.
pub(super) fn store(settings: &Settings) -> Result<()> {
    let current = ClassAssignments::from_settings(settings)?;
    let path = settings.data_dir.join(FILE_NAME);

    // The grace period is stored first, so that a crash cannot skip it.
    let previous_path = settings.data_dir.join(PREVIOUS_FILE_NAME);
    let result = json_file::write_if_changed(&previous_path, &settings.querier.previous_classes)
        .and_then(|()| json_file::write_if_changed(&path, &current));

    // A full disk must not prevent the start.
    if let Err(error) = result {
        tracing::warn!(path = %path.display(), %error, "cannot store the retention classes of tenants");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Starts with each value of `ingester.limits` in turn, and checks the final class of the tenant `audit`.
    #[track_caller]
    fn check(starts: &[&str], expected: &str) -> Settings {
        let dir = tempfile::tempdir().unwrap();
        let mut settings = Settings { data_dir: dir.path().to_owned(), ..Settings::default() };
        for (name, days) in [("short", 3), ("long", 400)] {
            settings.retention_classes.insert(name.to_owned(), HumanDuration::from_days(days));
        }

        for limits in starts {
            settings.ingester.limits = tricord_yaml::from_str(limits).unwrap();
            load(&mut settings).unwrap();
            store(&settings).unwrap();
        }

        let limits = settings.ingester.limits.for_tenant(&Tenant::new("audit").unwrap());
        assert_eq!(configured_class(&settings, limits).unwrap().name, expected);
        settings
    }

    #[test]
    fn only_an_explicit_assignment_shortens_the_retention() {
        let long = "tenants: {audit: {retention_class: long}}";
        let named_long = "named: {retention_class: long}";
        let named_short = "named: {retention_class: short}";

        check(&[long, "{}", "{}"], "long");
        check(&[long, named_short], "long");
        check(&[named_long, "{}"], "long");
        check(&[named_long, "tenants: {audit: {}}"], "long");
        check(&["tenants: {audit: {}}", named_short], "default");
        check(&[long, "tenants: {audit: {retention_class: default}}", "{}"], "default");
        check(&[named_long, named_short], "short");
        check(&[named_short, "{}"], "default");
    }

    #[test]
    fn flushes_use_a_shorter_class_only_after_the_grace_period() {
        let long = "named: {retention_class: long}";
        let short = "tenants: {audit: {retention_class: short}}";
        let flush_class = |settings: &Settings, hours: u64| {
            let policy = settings.querier_config().retention().unwrap();
            let now = SystemTime::now() + Duration::from_secs(hours * 3600);
            policy.flush_class_for(&Tenant::new("audit").unwrap(), now).name.clone()
        };

        let shortened = check(&[long, "named: {retention_class: default}", short, short], "short");
        assert_eq!(flush_class(&shortened, 23), "long");
        assert_eq!(flush_class(&shortened, 25), "short");
        assert_eq!(flush_class(&check(&[short, long], "long"), 0), "long");
    }
}
