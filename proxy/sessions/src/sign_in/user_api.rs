//! `/api/v1/admin/users` and `/api/v1/admin/sign-in`: invites users, and turns sign-in on without a configuration file.

use std::collections::BTreeMap;

use axum::extract::rejection::JsonRejection;
use axum::extract::{Path, State};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json, Router};
use serde_json::json;
use tricord_api::routes::access as routes;
use tricord_api::types::access::{
    FirstAdministrator, Invitation, InvitationAcceptance, InvitedUser, SignInSettings, SignInSource,
    UserGrant, UserList, UserRole, UserSummary,
};
use tricord_api::{ApiError, BindEndpoint, Envelope};
use tricord_auth::{Session, SetupRestriction, audit_detail, generate_secret, hash_password, hash_secret};
use tricord_metadata_client::{ETag, convert};
use tricord_model::{Permission, SignInRequirement, Tenant};
use tricord_runtime::now_ms;
use tricord_wire::proto::metadata as pb;

use super::SignInApi;
use super::user_store::{InvitationRecord, UserRecord, UserRecords};
use crate::token_api::{METADATA_TIMEOUT, to_api_error};

const INVITATION_LIFETIME_S: i64 = 7 * 86_400;
const MAX_NAME_BYTES: usize = 100;
const MAX_USERS: usize = 1_000;
const ALL_TENANTS: &str = "*";
const CLUSTER_MESSAGE: &str = "in a cluster, sign-in requires a file; start all processes with --access";

type JsonBody<T> = Result<Json<T>, JsonRejection>;

pub(super) fn routes() -> Router<SignInApi> {
    Router::new()
        .bind(&routes::SET_SIGN_IN, set_sign_in)
        .bind(&routes::LIST_USERS, list)
        .bind(&routes::INVITE_USER, invite)
        .bind(&routes::CHANGE_USER, change)
        .bind(&routes::DELETE_USER, delete)
        .bind(&routes::RENEW_INVITATION, renew_invitation)
        .bind(&routes::ACCEPT_INVITATION, accept_invitation)
}

fn conflict(message: impl Into<String>) -> ApiError {
    ApiError::new(StatusCode::CONFLICT, message)
}

impl SignInApi {
    fn sign_in_source(&self) -> SignInSource {
        match self.authenticator.sign_in_requirement() {
            _ if self.authenticator.files_require_credentials() => SignInSource::File,
            Some(_) => SignInSource::Store,
            None => SignInSource::Off,
        }
    }

    fn is_cluster(&self) -> bool {
        !self.is_single_process || self.sessions.cluster.map().nodes.len() > 1
    }

    async fn load_users(&self) -> Result<UserRecords, ApiError> {
        self.sessions.users.load().await.map_err(to_api_error)
    }

    /// Returns the users for a change. While sign-in is off, any client could add a user that becomes valid later.
    async fn load_users_for_change(&self) -> Result<UserRecords, ApiError> {
        if self.sign_in_source() == SignInSource::Off {
            return Err(conflict("sign-in is off; turn it on first"));
        }
        self.load_users().await
    }

    async fn write_user(
        &self,
        name: &str,
        user: Option<&UserRecord>,
        current: Option<ETag>,
    ) -> Result<(), ApiError> {
        self.sessions.users.write(name, user, current).await.map_err(to_api_error)
    }

    /// Stores a user with a new invitation and without a password, which also ends the sessions of that password.
    async fn write_invited(
        &self,
        name: &str,
        grant: UserGrant,
        current: Option<ETag>,
    ) -> Result<Envelope<Invitation>, ApiError> {
        let secret = generate_secret();
        let expires_s = now_ms() / 1000 + INVITATION_LIFETIME_S;
        let invitation = Some(InvitationRecord { sha256: hash_secret(&secret), expires_s });

        let user = UserRecord { grant, password_hash: None, invitation };
        self.write_user(name, Some(&user), current).await?;
        Ok(Envelope::new(Invitation { secret, expires_s }, Vec::new()))
    }

    /// Fails if no administrator could sign in without the user `name`, whom `others` omits.
    fn check_other_administrator(&self, name: &str, others: &UserRecords) -> Result<(), ApiError> {
        let has_other = others
            .values()
            .any(|(user, _)| user.password_hash.is_some() && is_cluster_administrator(&user.grant));
        // Unless sign-in was turned on through the API, the first administrator came from a file.
        if has_other || self.authenticator.sign_in_requirement().is_none() {
            return Ok(());
        }
        Err(conflict(format!("{name} is the only administrator of all tenants; invite another one first")))
    }

    /// Stores the requirement, and applies it to this process before it returns.
    async fn require_sign_in(&self, requirement: SignInRequirement) -> Result<(), ApiError> {
        let is_new = self.authenticator.sign_in_requirement().is_none();
        let right = if requirement.allows_anonymous_writes { Permission::Write } else { Permission::Read };
        let request = pb::SetCredentialRequest {
            name: SignInRequirement::TOKEN_NAME.to_owned(),
            tenants: vec![ALL_TENANTS.to_owned()],
            rights: vec![right.as_str().to_owned()],
            add_sha256: if is_new { SignInRequirement::TOKEN_SHA256.to_owned() } else { String::new() },
            ..Default::default()
        };

        let cluster = &self.sessions.cluster;
        cluster.set_credential(request, METADATA_TIMEOUT).await.map_err(to_api_error)?;

        let map = cluster.status(METADATA_TIMEOUT).await.map_err(to_api_error)?.map.unwrap_or_default();
        let tokens = map.credentials.into_iter().map(convert::credential_from_proto).collect();
        self.authenticator.set_tokens(map.version, &tokens);
        Ok(())
    }
}

fn is_cluster_administrator(grant: &UserGrant) -> bool {
    grant.role == UserRole::Administrator && grant.tenants.contains(ALL_TENANTS)
}

fn check_name(name: &str) -> Result<(), ApiError> {
    let is_allowed = |character: char| character.is_alphanumeric() || "-_.@+".contains(character);
    if name.len() > MAX_NAME_BYTES
        || !name.starts_with(char::is_alphanumeric)
        || !name.chars().all(is_allowed)
    {
        return Err(ApiError::bad_request(format!(
            "a user name has up to {MAX_NAME_BYTES} letters, digits and the characters -_.@+, and starts with a letter or digit"
        )));
    }
    Ok(())
}

fn parse_grant(body: JsonBody<UserGrant>) -> Result<UserGrant, ApiError> {
    let Json(grant) = body?;
    audit_detail("role", &format!("{:?}", grant.role).to_lowercase());
    audit_detail("tenants", &Vec::from_iter(grant.tenants.iter().cloned()).join(","));

    if grant.tenants.is_empty() {
        return Err(ApiError::bad_request("a user needs at least one tenant, or * for all"));
    }
    for tenant in grant.tenants.iter().filter(|tenant| *tenant != ALL_TENANTS) {
        Tenant::new(tenant).map_err(|error| ApiError::bad_request(format!("tenant {tenant:?}: {error}")))?;
    }
    Ok(grant)
}

fn take_user(users: &mut UserRecords, name: &str) -> Result<(UserRecord, ETag), ApiError> {
    users.remove(name).ok_or_else(|| {
        ApiError::new(StatusCode::NOT_FOUND, format!("user {name:?} is not in the configuration store"))
    })
}

async fn set_sign_in(
    State(api): State<SignInApi>,
    headers: HeaderMap,
    body: JsonBody<SignInSettings>,
) -> Result<Response, ApiError> {
    let Json(SignInSettings { administrator, anonymous_writes }) = body?;
    let requirement = SignInRequirement { allows_anonymous_writes: anonymous_writes };
    audit_detail("anonymous_writes", &anonymous_writes.to_string());

    let FirstAdministrator { name, password } = match (api.sign_in_source(), administrator) {
        (SignInSource::File, _) => {
            return Err(conflict("the files of --web-config and --access control sign-in"));
        }
        (SignInSource::Store, Some(_)) => {
            return Err(conflict("sign-in is already on; invite further users instead"));
        }
        (SignInSource::Store, None) => {
            api.require_sign_in(requirement).await?;
            return Ok(StatusCode::NO_CONTENT.into_response());
        }
        (SignInSource::Off, _) if api.is_cluster() => return Err(conflict(CLUSTER_MESSAGE)),
        (SignInSource::Off, None) => {
            return Err(ApiError::bad_request("turning sign-in on requires an administrator"));
        }
        (SignInSource::Off, Some(administrator)) => administrator,
    };
    audit_detail("administrator", &name);
    check_name(&name)?;
    if api.sessions.cluster.map().credentials.contains_key(SignInRequirement::TOKEN_NAME) {
        return Err(conflict(format!("a token is named {}; revoke it first", SignInRequirement::TOKEN_NAME)));
    }

    let password_hash = hash_password(password).await.map_err(ApiError::bad_request)?;
    let session = Session::for_password(&name, &password_hash);
    let grant = UserGrant { role: UserRole::Administrator, tenants: [ALL_TENANTS.to_owned()].into() };
    let user = UserRecord { grant, password_hash: Some(password_hash), invitation: None };

    // The user is stored first, so that a failure cannot lock everyone out.
    let current = api.load_users().await?.get(&name).map(|(_, etag)| *etag);
    api.write_user(&name, Some(&user), current).await?;
    let cookie = api.sign_in(&headers, session).await?;
    api.require_sign_in(requirement).await?;
    Ok((StatusCode::NO_CONTENT, [cookie]).into_response())
}

async fn list(
    State(api): State<SignInApi>,
    restriction: Option<Extension<SetupRestriction>>,
) -> Result<Envelope<UserList>, ApiError> {
    let summarize = |(name, (user, _)): (String, (UserRecord, ETag))| UserSummary {
        name,
        role: user.grant.role,
        tenants: user.grant.tenants,
        has_password: user.password_hash.is_some(),
        invitation_expires_s: user.invitation.map(|invitation| invitation.expires_s),
    };
    let users: Vec<UserSummary> = api.load_users().await?.into_iter().map(summarize).collect();

    let permissions =
        users.iter().map(|user| (&user.name, json!({"tenants": user.tenants, "rights": user.role.rights()})));
    let export =
        tricord_yaml::to_string(&json!({"users": BTreeMap::from_iter(permissions)})).unwrap_or_default();

    let sign_in = api.sign_in_source();
    let anonymous_writes = match sign_in {
        SignInSource::File => false,
        _ => api
            .authenticator
            .sign_in_requirement()
            .is_none_or(|requirement| requirement.allows_anonymous_writes),
    };
    let cluster_reason =
        (sign_in == SignInSource::Off && api.is_cluster()).then(|| CLUSTER_MESSAGE.to_owned());
    let read_only_reason = cluster_reason.or(restriction.map(|Extension(restriction)| restriction.0));

    let file_users = api.authenticator.file_user_names();
    Ok(Envelope::new(
        UserList { users, file_users, sign_in, anonymous_writes, read_only_reason, export },
        Vec::new(),
    ))
}

async fn invite(
    State(api): State<SignInApi>,
    Path(name): Path<String>,
    body: JsonBody<UserGrant>,
) -> Result<Envelope<Invitation>, ApiError> {
    let grant = parse_grant(body)?;
    check_name(&name)?;

    let users = api.load_users_for_change().await?;
    let file_users = api.authenticator.file_user_names();
    let lowercase = name.to_lowercase();
    if let Some(other) = users.keys().chain(&file_users).find(|other| other.to_lowercase() == lowercase) {
        return Err(conflict(format!("user {other} exists; use another name")));
    }
    if users.len() >= MAX_USERS {
        return Err(conflict(format!("the limit of {MAX_USERS} users is reached; use single sign-on")));
    }

    api.write_invited(&name, grant, None).await
}

async fn renew_invitation(
    State(api): State<SignInApi>,
    Path(name): Path<String>,
) -> Result<Envelope<Invitation>, ApiError> {
    let (user, etag) = take_user(&mut api.load_users_for_change().await?, &name)?;
    api.write_invited(&name, user.grant, Some(etag)).await
}

async fn change(
    State(api): State<SignInApi>,
    Path(name): Path<String>,
    body: JsonBody<UserGrant>,
) -> Result<StatusCode, ApiError> {
    let grant = parse_grant(body)?;
    let mut users = api.load_users_for_change().await?;
    let (user, etag) = take_user(&mut users, &name)?;
    if is_cluster_administrator(&user.grant) && !is_cluster_administrator(&grant) {
        api.check_other_administrator(&name, &users)?;
    }

    api.write_user(&name, Some(&UserRecord { grant, ..user }), Some(etag)).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn delete(State(api): State<SignInApi>, Path(name): Path<String>) -> Result<StatusCode, ApiError> {
    let mut users = api.load_users_for_change().await?;
    let (user, etag) = take_user(&mut users, &name)?;
    if is_cluster_administrator(&user.grant) {
        api.check_other_administrator(&name, &users)?;
    }

    api.write_user(&name, None, Some(etag)).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn accept_invitation(
    State(api): State<SignInApi>,
    headers: HeaderMap,
    body: JsonBody<InvitationAcceptance>,
) -> Result<Response, ApiError> {
    let Json(InvitationAcceptance { secret, password }) = body?;
    let sha256 = hash_secret(&secret);
    let is_valid =
        |invitation: &InvitationRecord| invitation.sha256 == sha256 && invitation.expires_s > now_ms() / 1000;

    let mut users = api.load_users_for_change().await?.into_iter();
    let Some((name, (user, etag))) =
        users.find(|(_, (user, _))| user.invitation.as_ref().is_some_and(is_valid))
    else {
        let message = "the invitation has expired or was already used; ask an administrator for a new one";
        return Err(ApiError::new(StatusCode::NOT_FOUND, message));
    };
    audit_detail("user", &name);

    let response = Envelope::new(InvitedUser { name: name.clone() }, Vec::new());
    let Some(password) = password else { return Ok(response.into_response()) };
    audit_detail("action", "set-password");

    let password_hash = hash_password(password).await.map_err(ApiError::bad_request)?;
    let session = Session::for_password(&name, &password_hash);
    let user = UserRecord { password_hash: Some(password_hash), invitation: None, ..user };
    api.write_user(&name, Some(&user), Some(etag)).await?;

    Ok(([api.sign_in(&headers, session).await?], response).into_response())
}
