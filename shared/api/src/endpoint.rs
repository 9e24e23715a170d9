//! The entries of the route table, the macro that declares them, and their registration with a router.

use std::borrow::Cow;
use std::marker::PhantomData;

use axum::Router;
use axum::handler::Handler;
use axum::routing::{MethodFilter, MethodRouter, on};
use schemars::{JsonSchema, Schema, SchemaGenerator};
use tricord_auth::Route;

use crate::parameters::{ParameterSpec, Parameters};

/// A request or response body that the table does not describe: that of a compatibility API, or a file.
#[derive(Clone, Copy, Debug)]
pub struct Opaque;

impl JsonSchema for Opaque {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> Cow<'static, str> {
        "Opaque".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        true.into()
    }
}

/// A route with its types: the parameters `P`, the envelope's data `R` and the request body `B`. `()` means
/// none, and a response without data has status 204.
pub struct Endpoint<P = (), R = Opaque, B = ()> {
    /// The methods, paths and access rules.
    pub route: Route,
    pub(crate) types: PhantomData<fn(P, B) -> R>,
}

/// An endpoint without its type parameters.
pub struct RouteEntry {
    /// The methods, paths and access rules.
    pub route: &'static Route,
    /// The name of the endpoint within its group.
    pub name: &'static str,
    /// The endpoint's comment, in Markdown. Links are relative to `docs/reference`.
    pub summary: &'static str,
    pub(crate) parameters: fn() -> Vec<ParameterSpec>,
    pub(crate) response: fn(&mut SchemaGenerator) -> Schema,
    pub(crate) body: fn(&mut SchemaGenerator) -> Schema,
}

/// The routes of one API.
pub struct RouteGroup {
    /// The name of the group's module.
    pub name: &'static str,
    /// The routes, in the order of the reference.
    pub entries: &'static [RouteEntry],
}

impl<P: Parameters, R: JsonSchema, B: JsonSchema> Endpoint<P, R, B> {
    pub(crate) const fn entry(&'static self, name: &'static str, summary: &'static str) -> RouteEntry {
        RouteEntry {
            route: &self.route,
            name,
            summary: summary.trim_ascii(),
            parameters: P::specs,
            response: SchemaGenerator::subschema_for::<R>,
            body: SchemaGenerator::subschema_for::<B>,
        }
    }
}

/// Declares the endpoints of a module, and its [`RouteGroup`]. See [`crate::routes`] for the syntax.
macro_rules! endpoints {
    (
        group $group:literal;
        $(under $prefixes:tt {$(
            $(#[doc = $summary:literal])+
            $name:ident $(($parameters:ty $(, $body:ty)?) -> $response:ty)? =
                $($method:ident)|+ [$($path:literal),+], $access:ident $(+ $option:ident)*;
        )+})+
    ) => {
        $($(
            $(#[doc = $summary])+
            pub static $name: $crate::Endpoint$(<$parameters, $response $(, $body)?>)? = $crate::Endpoint {
                route: tricord_auth::Route {
                    methods: &[$(axum::http::Method::$method),+],
                    prefixes: &$prefixes,
                    paths: &[$($path),+],
                    access: tricord_auth::RouteAccess::$access,
                    options: &[$(tricord_auth::RouteOption::$option),*],
                },
                types: std::marker::PhantomData,
            };
        )+)+

        pub(super) static GROUP: $crate::RouteGroup = $crate::RouteGroup {
            name: $group,
            entries: &[$($($name.entry(stringify!($name), concat!($($summary),+)),)+)+],
        };
    };
}
pub(crate) use endpoints;

/// Registers handlers for the endpoints of the table.
pub trait BindEndpoint<S>: Sized {
    /// Serves all methods and paths of `endpoint` with `handler`.
    #[must_use]
    fn bind<P, R, B, T: 'static>(self, endpoint: &Endpoint<P, R, B>, handler: impl Handler<T, S>) -> Self;
}

impl<S: Clone + Send + Sync + 'static> BindEndpoint<S> for Router<S> {
    fn bind<P, R, B, T: 'static>(self, endpoint: &Endpoint<P, R, B>, handler: impl Handler<T, S>) -> Self {
        add_paths(self, &endpoint.route, &on(method_filter(&endpoint.route), handler))
    }
}

fn method_filter(route: &Route) -> MethodFilter {
    let filters = route.methods.iter().filter_map(|method| MethodFilter::try_from(method.clone()).ok());
    filters.reduce(MethodFilter::or).unwrap_or(MethodFilter::GET)
}

fn add_paths<S: Clone + Send + Sync + 'static>(
    router: Router<S>,
    route: &Route,
    methods: &MethodRouter<S>,
) -> Router<S> {
    route.full_paths().iter().fold(router, |router, path| router.route(path, methods.clone()))
}
