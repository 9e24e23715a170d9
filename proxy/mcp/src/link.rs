//! Links from results to the screens of the web UI.

use tricord_api::client::RequestTarget;

use crate::time::{TimeRange, format_seconds};

/// The address at which the caller's browser reaches the web UI.
#[derive(Clone, Debug)]
pub struct UiAddress {
    /// The URL of the server, without credentials and without `/ui`.
    pub base_url: String,
    /// The tenant to open. If empty, the UI selects the user's default tenant.
    pub tenant: String,
}

impl UiAddress {
    /// Returns the URL of `screen`. If it would exceed `max_bytes`, the screen's own parameters are left out.
    pub(crate) fn link(&self, screen: &RequestTarget, range: TimeRange, max_bytes: usize) -> String {
        let target = screen
            .clone()
            .param("from", format_seconds(range.start_ms.div_euclid(1000) * 1000))
            .param("to", format_seconds((range.end_ms + 999).div_euclid(1000) * 1000))
            .param("tenant", &self.tenant);
        let (base, target) = (self.base_url.trim_end_matches('/'), target.as_str());
        if base.len() + target.len() <= max_bytes {
            return format!("{base}{target}");
        }
        // Values are percent-encoded, so these separators occur nowhere else.
        let common = target.rsplit_once("from=").map_or("", |(_, common)| common);
        format!("{base}{}?from={common}", screen.path())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_links_keep_the_screen_range_and_tenant() {
        let address = UiAddress { base_url: "https://example.com/obs/".to_owned(), tenant: "a".to_owned() };
        let screen = RequestTarget::new("/ui/logs").param("q", "{from=\"x\"}");
        let range = TimeRange { start_ms: 1_500, end_ms: 2_001 };
        assert_eq!(
            address.link(&screen, range, 100),
            "https://example.com/obs/ui/logs?q=%7Bfrom%3D%22x%22%7D&from=1&to=3&tenant=a"
        );
        assert_eq!(address.link(&screen, range, 60), "https://example.com/obs/ui/logs?from=1&to=3&tenant=a");
    }
}
