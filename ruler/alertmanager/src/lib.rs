//! Sending alerts to Alertmanagers: which ones there are, what each of them gets, and a queue for each.
//!
//! Which alerts fire, and when they are sent again, is the caller's business: nothing is repeated here. An Alertmanager that
//! misses an alert gets it when it is sent the next time.
//!
//! ```ignore
//! let config = Config::parse(&text, dir)?;            // and config.add_url("http://am:9093")? for single ones
//! let sender = Sender::new(Options::default(), &metrics);
//! sender.apply(config);                               // again with each new file
//! tokio::spawn({ let sender = sender.clone(); async move { sender.run(shutdown).await } });
//! sender.send(notices);                               // never waits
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
pub use send_queue::Options;
pub use sender::{Alertmanager, Alertmanagers, Sender};
