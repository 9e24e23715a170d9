//! A seeded model test of paging: random alerts, responses and changes on a simulated clock.
//!
//! This module generates the events. The `observer` checks the invariants, and knows only the events and the
//! notifications. `PAGING_SEEDS` is the number of seeds, and `PAGING_FIRST_SEED` the first one.

mod observer;

use std::collections::HashMap;

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{Rng, SeedableRng};
use tricord_alert_routing::ScheduleOverride;
use tricord_model::time_units::{HOUR_MS, MINUTE_MS};
use tricord_receivers::NotifiedAlert;

use super::*;
use crate::TenantConfig;
use crate::operations::overrides::add_override;
use crate::operations::pages::acknowledge;
use crate::operations::webhook_pages::{WebhookNotification, receive_webhook};
use crate::state::GroupContent;
use observer::{AlertView, Observer, Substitution};

/// Every timer is a multiple of this duration.
const STEP_MS: i64 = 10 * MINUTE_MS;
const STEPS: i64 = 54;
/// The instances of Tricord's own group. The last one is critical.
const OWN_INSTANCES: [&str; 3] = ["own-1", "own-2", "own-3"];
/// The instances of two external Alertmanagers, which send the same group key.
const SITE_INSTANCES: [&str; 4] = ["east-1", "east-2", "west-1", "west-2"];

/// The parts of the configuration that vary.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Settings {
    has_office_hours: bool,
    is_moved_to_platform: bool,
    is_schedule_renamed: bool,
    has_child_route: bool,
}

impl Settings {
    fn schedule(self) -> &'static str {
        if self.is_schedule_renamed { "front-desk" } else { "desk" }
    }

    fn parse(self) -> TenantConfig {
        let people = ["ann", "bob", "substitute", "lead", "platform", "platform-lead"];
        let receivers = people.iter().chain(&["fallback", "digest"]);
        let receivers = receivers
            .map(|name| format!("{{name: {name}, webhook_configs: [{{url: 'http://127.0.0.1:1/{name}'}}]}}"));
        let receivers = Vec::from_iter(receivers).join(", ");
        let office = "[{times: [{start_time: '14:00', end_time: '20:00'}]}]";
        let child_route = if self.has_child_route { "- {matchers: [alertname=Down]}" } else { "" };
        let alertmanager = format!(
            "
route:
  receiver: pager
  group_by: [alertname]
  group_wait: 10m
  group_interval: 30m
  repeat_interval: 40m
  routes:
    - {{matchers: [alertname=Minor], receiver: digest, group_interval: 24h, active_time_intervals: [office]}}
    {child_route}
time_intervals: [{{name: office, time_intervals: {office}}}]
receivers: [{{name: pager}}, {receivers}]
"
        );

        let people = people.map(|name| format!("{name}: {{receivers: [{name}]}}")).join(", ");
        let (schedule, hours) = (self.schedule(), if self.has_office_hours { office } else { "[]" });
        let (database, platform) = if self.is_moved_to_platform { ("", "pager") } else { ("pager", "") };
        let on_call = format!(
            "
people: {{{people}}}
schedules: {{{schedule}: {{start: 2027-01-04 12:00, rotation: 2h, people: [ann, bob], hours: {hours}}}}}
escalation_chains:
  database:
    receivers: [{database}]
    steps: [{{schedules: [{schedule}], wait: 20m}}, {{people: [lead], wait: 10m}}]
    fallback_receiver: fallback
    acknowledgement_timeout: 40m
  platform:
    receivers: [{platform}]
    steps: [{{people: [platform], wait: 20m}}, {{people: [platform-lead], wait: 10m}}]
    fallback_receiver: fallback
"
        );
        parse_config(&alertmanager, &on_call)
    }
}

type ConfigCache = HashMap<Settings, Arc<TenantConfig>>;

fn load_config(configs: &mut ConfigCache, settings: Settings) -> Arc<TenantConfig> {
    Arc::clone(configs.entry(settings).or_insert_with(|| Arc::new(settings.parse())))
}

struct Simulation {
    rng: StdRng,
    holder: SimulatedHolder,
    observer: Observer,
    /// Whether both sites have the same `externalURL`.
    is_url_shared: bool,
    /// The notifications and screens from which a responder can acknowledge, oldest first.
    views: Vec<AlertView>,
}

impl Simulation {
    fn run(seed: u64, configs: &mut ConfigCache) {
        let mut rng = StdRng::seed_from_u64(seed);
        let settings = Settings { has_office_hours: rng.random_bool(0.3), ..Settings::default() };
        let event_probability = rng.random_range(0.2..0.8);
        let mut simulation = Self {
            is_url_shared: rng.random_bool(0.5),
            rng,
            holder: SimulatedHolder::with_config(load_config(configs, settings)),
            observer: Observer::new(seed, settings),
            views: Vec::new(),
        };

        simulation.holder.fire("alertname=Minor instance=minor");
        for step in 0..STEPS {
            simulation.settle(step);
            if simulation.rng.random_bool(event_probability) {
                simulation.generate_event(configs);
                simulation.settle(step);
            }
        }
    }

    /// Does the due work, and shows its notifications to the observer.
    fn settle(&mut self, step: i64) {
        self.holder.tick_at(step * STEP_MS / 1000);
        let (state, now_ms) = (self.holder.state.clone(), self.holder.now_ms);

        let mut notifications = Vec::new();
        for delivery in state.deliveries.values() {
            let page = delivery.page.as_ref();
            notifications.push(AlertView {
                time_ms: now_ms,
                viewer: delivery.destination.to_string().replace("/webhook[0]", ""),
                page: page.map(|page| page.id.clone()),
                revision: page.and_then(|page| page.revision),
                alerts: state.messages.get(&delivery.message_id).unwrap().unpack().alerts,
            });
            let result = AttemptResult::Delivered(String::new());
            self.holder.update(|transaction, _| record_attempt(transaction, &delivery.id(), result));
        }

        self.observer.check(now_ms, &notifications);
        self.views.extend(notifications.into_iter().filter(|view| view.revision.is_some()));
    }

    fn generate_event(&mut self, configs: &mut ConfigCache) {
        match self.rng.random_range(0..20) {
            0..5 => self.toggle_own_alert(),
            5..9 => self.post_from_site(),
            9..13 => self.acknowledge_view(),
            13..15 => self.add_silence(),
            15 => self.open_screen(),
            16 => self.add_substitution(),
            17..19 => self.reload(configs),
            _ => self.restart(),
        }
    }

    fn random_duration_ms(&mut self) -> i64 {
        self.rng.random_range(1..=12_i64) * STEP_MS
    }

    fn toggle_own_alert(&mut self) {
        let instance = *OWN_INSTANCES.choose(&mut self.rng).unwrap();
        let severity = if instance == OWN_INSTANCES[2] { "critical" } else { "warning" };
        let text = format!("alertname=Down instance={instance} severity={severity}");

        if self.observer.end_episode(instance).is_some() {
            self.holder.post_for(&text, 0);
        } else {
            self.observer.start_episode(instance);
            self.holder.fire(&text);
        }
    }

    /// Starts or ends an alert of a site. An alert can also end unreported, and fire again.
    fn post_from_site(&mut self) {
        let instance = *SITE_INSTANCES.choose(&mut self.rng).unwrap();
        let site = &instance[..4];
        let alert = |instance: &str, starts_at_ms: i64, ends_at_ms: Option<i64>| NotifiedAlert {
            labels: labels(&format!("alertname=Down instance={instance}")),
            starts_at_ms,
            ends_at_ms,
            ..NotifiedAlert::default()
        };

        let mut alerts = Vec::new();
        match self.observer.end_episode(instance).filter(|_| self.rng.random_bool(0.6)) {
            Some(start_ms) => alerts.push(alert(instance, start_ms, Some(self.holder.now_ms))),
            None => self.observer.start_episode(instance),
        }
        let firing = self.observer.firing().filter(|(instance, _)| instance.starts_with(site));
        alerts.extend(firing.map(|(instance, start_ms)| alert(instance, start_ms, None)));

        let notification = WebhookNotification {
            receiver: "tricord".to_owned(),
            sender: format!("http://{}.example", if self.is_url_shared { "alertmanager" } else { site }),
            content: GroupContent { group_key: "sites".to_owned(), alerts, ..GroupContent::default() },
        };
        self.holder.update(|transaction, _| receive_webhook(transaction, "database", notification)).unwrap();
    }

    /// Acknowledges from one of the recent views: with its revision as a link or the web UI does, or else by name.
    fn acknowledge_view(&mut self) {
        let recent = &self.views[self.views.len().saturating_sub(4)..];
        let Some(mut view) = recent.choose(&mut self.rng).cloned() else { return };
        if view.viewer != "screen" && self.rng.random_bool(0.3) {
            let last =
                self.views.iter().rfind(|other| other.viewer == view.viewer && other.page == view.page);
            view = AlertView { revision: None, ..last.unwrap().clone() };
        }

        let (id, duration_ms) = (view.page.clone().unwrap(), self.random_duration_ms());
        let result = self.holder.update(|transaction, _| {
            acknowledge(transaction, &id, &view.viewer, view.revision, Some(duration_ms))
        });
        if result.is_ok() {
            self.observer.acknowledge(&view, duration_ms);
        }
    }

    fn open_screen(&mut self) {
        self.views.extend(self.holder.state.active_pages.values().map(|page| AlertView {
            time_ms: self.holder.now_ms,
            viewer: "screen".to_owned(),
            page: Some(page.id.clone()),
            revision: Some(page.progress.revision),
            alerts: page.summary.content.unpack().alerts,
        }));
    }

    fn add_silence(&mut self) {
        let (instance, duration_ms) =
            (*OWN_INSTANCES.choose(&mut self.rng).unwrap(), self.random_duration_ms());
        let silence = self.holder.new_silence(&format!("instance={instance}"), duration_ms / 1000);
        let id = self.holder.now_ms.to_string();

        self.holder.update(|transaction, _| set_silence(transaction, silence, &id, "")).unwrap();
        self.observer.silence(instance, duration_ms);
    }

    fn add_substitution(&mut self) {
        let start_ms = self.holder.now_ms;
        if self.observer.substitution.is_some_and(|(_, end_ms)| start_ms < end_ms) {
            return;
        }

        let (substitution, replacements) = match self.rng.random_range(0..3) {
            0 => (Substitution::Everyone, vec![("substitute", None)]),
            1 => (Substitution::Ann, vec![("substitute", Some("ann"))]),
            _ => (Substitution::Swap, vec![("bob", Some("ann")), ("ann", Some("bob"))]),
        };
        let end_ms = start_ms + 2 * HOUR_MS + self.random_duration_ms();
        for (person, replaces) in replacements {
            let entry = ScheduleOverride {
                id: format!("{start_ms}-{person}"),
                schedule: self.observer.settings.schedule().to_owned(),
                person: person.to_owned(),
                replaces: replaces.map(str::to_owned),
                start_ms,
                end_ms,
                created_ms: 0,
                created_by: String::new(),
                comment: String::new(),
            };
            self.holder.update(|transaction, _| add_override(transaction, entry)).unwrap();
        }
        self.observer.substitution = Some((substitution, end_ms));
        self.observer.log(format!("{substitution:?} for {} minutes", (end_ms - start_ms) / MINUTE_MS));
    }

    fn reload(&mut self, configs: &mut ConfigCache) {
        let mut settings = self.observer.settings;
        match self.rng.random_range(0..3) {
            0 => settings.is_moved_to_platform ^= true,
            1 => settings.is_schedule_renamed ^= true,
            _ => settings.has_child_route ^= true,
        }
        (self.observer.settings, self.holder.config) = (settings, load_config(configs, settings));
        self.observer.log(format!("reload {settings:?}"));
    }

    /// Loses everything but the records, which the holder has decoded from their stored form.
    fn restart(&mut self) {
        self.holder.scheduler = Scheduler::new(Arc::clone(&self.holder.config));
        self.holder.state.flush_times = TenantState::default().flush_times;
        self.holder.holder_since_ms = self.holder.now_ms;
        self.observer.log("restart".to_owned());
    }
}

#[test]
fn every_firing_alert_reaches_the_person_on_call() {
    let read = |name: &str, default: u64| std::env::var(name).map_or(default, |text| text.parse().unwrap());
    let first_seed = read("PAGING_FIRST_SEED", 0);

    let mut configs = ConfigCache::new();
    for seed in first_seed..first_seed + read("PAGING_SEEDS", 200) {
        Simulation::run(seed, &mut configs);
    }
}
