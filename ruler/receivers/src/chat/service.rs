//! The protocols of DingTalk, WeCom and Feishu: rate limits, signatures and error codes.

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hmac::{Hmac, Mac};
use serde_json::Value;
use sha2::Sha256;
use tricord_model::named_enum;

use crate::endpoint::BodyCheck;
use crate::error::DeliveryError;
use crate::rate_limit::RateWindow;

const DINGTALK_AND_WECOM_WINDOWS: &[RateWindow] = &[RateWindow::new(20, 60)];
const FEISHU_WINDOWS: &[RateWindow] = &[RateWindow::new(100, 60), RateWindow::new(5, 1)];
/// How long DingTalk blocks a bot that exceeded the rate limit.
const DINGTALK_BLOCK_DURATION: Duration = Duration::from_secs(10 * 60);
const WECOM_BLOCK_DURATION: Duration = Duration::from_secs(60);
/// The code of DingTalk and WeCom for "system busy".
const BUSY: i64 = -1;

named_enum! {
    /// A chat service with group bots.
    ///
    /// The configuration uses the names.
    #[derive(Clone, Copy, PartialEq, Eq)]
    pub(crate) enum ChatService {
        DingTalk = "dingtalk",
        WeCom = "wecom",
        Feishu = "feishu",
    }
}

impl ChatService {
    pub(super) fn rate_windows(self) -> &'static [RateWindow] {
        match self {
            Self::DingTalk | Self::WeCom => DINGTALK_AND_WECOM_WINDOWS,
            Self::Feishu => FEISHU_WINDOWS,
        }
    }

    pub(super) fn body_check(self) -> BodyCheck {
        match self {
            Self::DingTalk => |body| Self::DingTalk.check_body(body),
            Self::WeCom => |body| Self::WeCom.check_body(body),
            Self::Feishu => |body| Self::Feishu.check_body(body),
        }
    }

    /// Returns an error unless `body` has the code 0. The services report failures with status 200.
    pub(crate) fn check_body(self, body: &str) -> Result<(), DeliveryError> {
        let reply: Value = serde_json::from_str(body).unwrap_or_default();
        let (code, reason) = match self {
            Self::DingTalk | Self::WeCom => (&reply["errcode"], &reply["errmsg"]),
            Self::Feishu if reply["code"].is_null() => (&reply["StatusCode"], &reply["StatusMessage"]),
            Self::Feishu => (&reply["code"], &reply["msg"]),
        };
        let Some(code) = code.as_i64().or_else(|| code.as_str()?.parse().ok()) else {
            return Err(DeliveryError::permanent(format!("no result code in the body {body}")));
        };
        let reason = reason.as_str().unwrap_or_default();
        let (is_retryable, retry_after) = match (self, code) {
            (_, 0) => return Ok(()),
            (Self::DingTalk, 130_101 | 410_100 | 660_026) => (true, Some(DINGTALK_BLOCK_DURATION)),
            (Self::WeCom, 45_009) => (true, Some(WECOM_BLOCK_DURATION)),
            // An invalid or expired access token, which only applications have.
            (Self::WeCom, 40_014 | 42_001) => (true, None),
            // Too many concurrent requests.
            (Self::WeCom, 45_033) | (Self::DingTalk | Self::WeCom, BUSY) => (true, None),
            // The rate limits of the bot, the group and the API.
            (Self::Feishu, 11_232 | 11_233 | 230_020 | 99_991_400) => (true, None),
            // Feishu uses this code both for a malformed request and for a rate limit.
            (Self::Feishu, 9_499) => (reason.to_lowercase().contains("too many"), None),
            _ => (false, None),
        };
        Err(DeliveryError { message: format!("error {code}: {reason}"), is_retryable, retry_after })
    }
}

/// Returns DingTalk's signature: the secret is the key, and the timestamp and secret are the message.
pub(super) fn sign_dingtalk(secret: &str, timestamp_ms: i64) -> Result<String, DeliveryError> {
    hmac_base64(secret, &format!("{timestamp_ms}\n{secret}"))
}

/// Returns Feishu's signature: the timestamp and secret are the key, and the message is empty.
pub(super) fn sign_feishu(secret: &str, timestamp_seconds: i64) -> Result<String, DeliveryError> {
    hmac_base64(&format!("{timestamp_seconds}\n{secret}"), "")
}

fn hmac_base64(key: &str, message: &str) -> Result<String, DeliveryError> {
    let mac = Hmac::<Sha256>::new_from_slice(key.as_bytes())
        .map_err(|_| DeliveryError::permanent("the secret is not a valid HMAC key"))?;
    Ok(STANDARD.encode(mac.chain_update(message).finalize().into_bytes()))
}
