//! Derives each role's configuration from the process settings, and validates the settings.

use std::path::Path;

use anyhow::{Context, Result, bail};
use tricord_ingester::{ListenAddress, ListenerProtocol, TenantLimits};
use tricord_model::{ByteSize, HumanDuration, RetentionSettings, Tenant};
use tricord_object_storage::StorageLocation;

use super::Settings;
use crate::config::file::split_tenant;

/// The lowest memory limit at which a process can work.
const MIN_MEMORY: ByteSize = ByteSize::mib(32);

impl Settings {
    /// Returns the validated listen addresses for syslog and the tracing agents.
    pub(crate) fn optional_listeners(&self) -> Result<Vec<(ListenerProtocol, ListenAddress)>> {
        let mut listeners = Vec::new();
        for (name, protocol, addresses) in [
            ("syslog_listen", ListenerProtocol::Syslog, &self.syslog_listen),
            ("jaeger_listen", ListenerProtocol::Jaeger, &self.jaeger_listen),
            ("jaeger_udp_listen", ListenerProtocol::JaegerUdp, &self.jaeger_udp_listen),
            ("skywalking_listen", ListenerProtocol::SkyWalking, &self.skywalking_listen),
            ("pinpoint_listen", ListenerProtocol::Pinpoint, &self.pinpoint_listen),
            ("cat_listen", ListenerProtocol::Cat, &self.cat_listen),
        ] {
            let setting = || format!("setting {name}");
            for address in ListenAddress::parse_list(addresses).with_context(setting)? {
                validate_address(&address.address).with_context(setting)?;
                listeners.push((protocol, address));
            }
        }
        Ok(listeners)
    }

    /// Returns the metadata member's configuration. `advertise` is the address at which other processes reach
    /// it.
    pub(crate) fn metadata_config(
        &self,
        is_single_process: bool,
        advertise: &str,
    ) -> tricord_metadata::Config {
        let replicas = self.replicas.unwrap_or(if is_single_process { 1 } else { 3 });
        tricord_metadata::Config {
            data_dir: self.data_dir.join("metadata"),
            advertise: advertise.to_owned(),
            auto_init: is_single_process,
            create_among: if self.create_cluster && !is_single_process {
                self.metadata.clone()
            } else {
                Vec::new()
            },
            configured_members: self.metadata.clone(),
            replicas,
            min_insync: self.min_insync.unwrap_or(replicas.min(2)),
            shards: self.shards,
            node_gone_after: self.node_gone_after,
            settle: if is_single_process { HumanDuration::ZERO } else { self.metadata_service.settle },
            ..self.metadata_service.clone()
        }
    }

    /// Returns the data node's configuration.
    pub(crate) fn querier_config(&self) -> tricord_querier::Config {
        let has_trace_rules = !self.trace_rules.as_os_str().is_empty();
        tricord_querier::Config {
            data_dir: self.data_dir.clone(),
            retention: self.retention,
            retention_size: self.retention_size,
            has_explicit_retention: self.has_explicit_retention,
            traces_full_retention: has_trace_rules.then_some(self.traces_full_retention),
            has_explicit_traces_full_retention: self.has_explicit_traces_full_retention,
            retention_classes: self.retention_settings(),
            zone: self.zone.clone(),
            cold_after: self.cold_after,
            // The data node gets half of the memory limit. Requests and queries share the rest.
            memory_limit_bytes: ByteSize::new(self.memory_limit.bytes() / 2),
            ..self.querier.clone()
        }
    }

    /// Returns the location of the cold tier, if there is one. Sends no request.
    pub(crate) fn cold_storage(&self) -> Result<Option<StorageLocation>> {
        let url = Some(&self.cold_storage).filter(|url| !url.is_empty());
        let location = url.map(|url| StorageLocation::open(Path::new(url), std::env::vars_os()));
        location.transpose().context("setting cold_storage")
    }

    /// Returns the retention classes, log retention rules and downsampling rules. Data nodes and proxies must
    /// use the same values.
    fn retention_settings(&self) -> RetentionSettings {
        let limits = &self.ingester.limits;
        let class =
            |(tenant, limits): (&String, &TenantLimits)| (tenant.clone(), limits.retention_class.clone());
        RetentionSettings {
            classes: self.retention_classes.clone(),
            unnamed: limits.unnamed.retention_class.clone(),
            named: limits.named.retention_class.clone(),
            tenants: limits.tenants.iter().map(class).collect(),
            logs: self.retention_logs.clone(),
            downsampling: self.downsampling.clone(),
        }
    }

    /// Returns the query proxy's configuration.
    pub(crate) fn proxy_config(&self) -> tricord_proxy::Config {
        tricord_proxy::Config {
            retention: self.retention,
            retention_classes: self.retention_settings(),
            has_cold_storage: !self.cold_storage.is_empty(),
            zone: self.zone.clone(),
            ..self.proxy.clone()
        }
    }

    /// Returns the built-in entity definitions, extended by the operator's file.
    pub(crate) fn entity_definitions(&self) -> Result<tricord_correlation::EntityDefinitions> {
        let path = &self.proxy.entity_definitions;
        let load = || {
            let text = if path.as_os_str().is_empty() {
                String::new()
            } else {
                crate::config::file::read_text(path)?
            };
            anyhow::Ok(tricord_correlation::EntityDefinitions::new(&text)?)
        };
        load().with_context(|| format!("setting proxy.entity_definitions: {}", path.display()))
    }

    /// Returns the tenant of all scrape jobs and operator objects.
    pub(crate) fn scrape_tenant(&self) -> Tenant {
        let configured = Tenant::new(&self.operator.tenant).ok().filter(|_| self.operator.enabled);
        configured.unwrap_or_else(|| split_tenant(&self.scrape_config.to_string_lossy()).0)
    }

    fn validate_operator(&self) -> Result<()> {
        if !self.operator.tenant.is_empty() {
            let tenant = Tenant::new(&self.operator.tenant)?;
            let file = self.scrape_config.to_string_lossy();
            if !file.is_empty() && split_tenant(&file).0 != tenant {
                bail!(
                    "an ingester scrapes for one tenant; prefix scrape_config with {tenant}@, or remove operator.tenant"
                );
            }
        }
        Ok(self.operator.validate()?)
    }

    /// Validates the settings of all roles, regardless of this process's role, because all processes may
    /// share one file.
    pub(crate) fn validate(&self) -> Result<()> {
        if self.memory_limit.bytes() < MIN_MEMORY.as_u64() {
            let limit = self.memory_limit;
            bail!("setting memory_limit: {limit} is too low; use at least {MIN_MEMORY}, or auto");
        }
        for (name, address) in [
            ("http_listen", &self.http_listen),
            ("otlp_grpc_listen", &self.otlp_grpc_listen),
            ("otlp_http_listen", &self.otlp_http_listen),
            ("rpc_listen", &self.rpc_listen),
        ] {
            validate_address(address).with_context(|| format!("setting {name}"))?;
        }
        self.optional_listeners()?;
        if !self.postgres_listen.is_empty() {
            validate_address(&self.postgres_listen).context("setting postgres_listen")?;
        }
        for address in self.metadata.iter().chain(Some(&self.advertise).filter(|text| !text.is_empty())) {
            validate_address(address).context("settings metadata and advertise")?;
        }
        for address in &self.kafka_brokers {
            validate_address(address).context("setting kafka_brokers")?;
        }
        if self.kafka_brokers.is_empty() && !self.kafka_config.as_os_str().is_empty() {
            bail!("setting kafka_config requires kafka_brokers; set --kafka-brokers HOST:PORT");
        }
        tricord_telemetry::check_log_filter(&self.log)?;
        if self.own_telemetry_interval.is_zero() {
            bail!(
                "setting own_telemetry_interval must be greater than 0; use --own-telemetry=false to \
                 disable self-monitoring"
            );
        }
        self.metadata_config(false, "any:1").validate().context("metadata service settings")?;
        self.querier_config().validate().context("data node settings")?;
        self.proxy_config().check().context("query proxy settings")?;
        self.rules.check()?;
        self.validate_operator().context("operator settings")?;
        self.ingester.validate().context("ingester settings")
    }
}

/// Checks that an address has the form `HOST:PORT`. Port 0 is valid and selects any free port.
fn validate_address(address: &str) -> Result<()> {
    match address.rsplit_once(':') {
        Some((host, port)) if !host.is_empty() && port.parse::<u16>().is_ok() => Ok(()),
        _ => bail!("{address:?} is not HOST:PORT"),
    }
}
