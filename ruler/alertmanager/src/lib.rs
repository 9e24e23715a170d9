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

mod config;
mod discovery;
mod entry;
mod expand;
mod http;
mod link;
mod meters;
mod notice;
mod relabel;
mod sender;
mod written;

pub use config::{Config, ConfigError};
pub use notice::Notice;
pub use relabel::{LabelSet, Relabel, relabel};
pub use sender::{Alertmanager, Alertmanagers, Options, Sender};
