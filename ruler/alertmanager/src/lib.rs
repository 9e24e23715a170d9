//! Sends alerts to Alertmanagers.
//!
//! A [`Config`] lists the Alertmanagers, either statically or through service discovery, and defines external
//! labels and alert relabeling. The [`AlertSender`] keeps one bounded queue per Alertmanager, so that a slow
//! instance does not delay the others.
//!
//! The caller decides which alerts are firing and when to resend them. This crate does not retry failed
//! requests: an Alertmanager that misses an alert receives it with the next resend.
//!
//! ```ignore
//! let config = Config::parse(&text, dir)?; // or config.add_url("http://am:9093")?
//! let sender = AlertSender::new(QueueOptions::default(), &metrics);
//! sender.apply(config); // call again on every reload
//! tokio::spawn({ let sender = sender.clone(); async move { sender.run(shutdown).await } });
//! sender.send(notifications); // never blocks
//! ```

mod alertmanager_set;
mod config;
mod expand;
mod http;
mod metrics;
mod notification;
mod send_queue;
mod sender;

pub use config::{Config, ConfigError};
pub use notification::Notification;
pub use send_queue::QueueOptions;
pub use sender::{AlertSender, AlertmanagerList, AlertmanagerTarget};
