//! The shop's services, their pods and the calls between them.

use Step::{Calls, Query};

pub(crate) const NAMESPACE: &str = "shop";
pub(crate) const NODES: [&str; 3] = ["node-a", "node-b", "node-c"];
/// The values of the business attribute `customer.region`.
pub(crate) const REGIONS: [&str; 4] = ["europe", "north-america", "south-america", "asia"];

/// The way a service writes its logs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum LogFormat {
    /// Records from an OpenTelemetry SDK, with a severity and trace context.
    Otlp,
    /// JSON lines from stdout. The level and the trace ID are only in the line.
    Json,
    /// Logfmt lines from stdout. The level is only in the line, and there is no trace ID.
    Logfmt,
    /// Plain text whose severity a collector has parsed. There is no trace ID.
    Text,
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Service {
    pub(crate) name: &'static str,
    pub(crate) pods: usize,
    pub(crate) log_format: LogFormat,
    /// `db.system.name` of the service's own database, which sends no telemetry.
    pub(crate) database: Option<&'static str>,
}

impl Service {
    const fn new(name: &'static str, pods: usize, log_format: LogFormat) -> Self {
        Self { name, pods, log_format, database: None }
    }

    const fn with_database(self, system: &'static str) -> Self {
        Self { database: Some(system), ..self }
    }

    /// Returns whether callers ignore the service's failures instead of retrying or failing.
    pub(crate) fn is_optional(&self) -> bool {
        *self == ADS || *self == RECOMMENDATION
    }

    /// Returns the node of the pod with this index. A service's pods are on different nodes.
    pub(crate) fn node(&self, index: usize) -> &'static str {
        NODES[(self.name.len() + index) % NODES.len()]
    }
}

pub(crate) const FRONTEND: Service = Service::new("frontend", 3, LogFormat::Json);
pub(crate) const CATALOG: Service = Service::new("catalog", 3, LogFormat::Logfmt).with_database("postgresql");
pub(crate) const RECOMMENDATION: Service = Service::new("recommendation", 2, LogFormat::Text);
const CART: Service = Service::new("cart", 2, LogFormat::Otlp).with_database("redis");
pub(crate) const CHECKOUT: Service = Service::new("checkout", 2, LogFormat::Otlp).with_database("postgresql");
pub(crate) const PAYMENT: Service = Service::new("payment", 3, LogFormat::Json).with_database("postgresql");
pub(crate) const INVENTORY: Service = Service::new("inventory", 2, LogFormat::Text).with_database("mysql");
pub(crate) const SHIPPING: Service = Service::new("shipping", 2, LogFormat::Logfmt);
const CURRENCY: Service = Service::new("currency", 2, LogFormat::Otlp);
/// The permanently noisy service.
pub(crate) const ADS: Service = Service::new("ads", 2, LogFormat::Text);
/// The consumer of the order queue. It exists only in the showcase, so it is not in [`SERVICES`].
pub(crate) const EMAIL: Service = Service::new("email", 2, LogFormat::Otlp);

pub(crate) const SERVICES: [&Service; 10] = [
    &FRONTEND,
    &CATALOG,
    &RECOMMENDATION,
    &CART,
    &CHECKOUT,
    &PAYMENT,
    &INVENTORY,
    &SHIPPING,
    &CURRENCY,
    &ADS,
];

/// A pod of a service. A deployment replaces it with a pod that has the same index and node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Pod {
    pub(crate) service: &'static Service,
    pub(crate) index: usize,
    /// Whether the pod runs the newly deployed version.
    pub(crate) is_updated: bool,
}

impl Pod {
    pub(crate) fn node(self) -> &'static str {
        self.service.node(self.index)
    }
}

/// An HTTP endpoint of the frontend, or a gRPC method of another service.
pub(crate) struct Operation {
    pub(crate) service: &'static Service,
    pub(crate) name: &'static str,
    /// The median time that the service itself spends on the operation.
    pub(crate) self_time_ms: f64,
    pub(crate) steps: &'static [Step],
}

/// Something that an operation waits for.
pub(crate) enum Step {
    /// Concurrent calls to other services.
    Calls(&'static [&'static Operation]),
    /// A database query: its summary and its median duration in milliseconds.
    Query(&'static str, f64),
}

const fn operation(
    service: &'static Service,
    name: &'static str,
    self_time_ms: f64,
    steps: &'static [Step],
) -> Operation {
    Operation { service, name, self_time_ms, steps }
}

const CONVERT: Operation = operation(&CURRENCY, "shop.Currency/Convert", 2.0, &[]);
const GET_ADS: Operation = operation(&ADS, "shop.Ads/GetAds", 15.0, &[]);
const GET_PRODUCT: Operation =
    operation(&CATALOG, "shop.Catalog/GetProduct", 4.0, &[Query("SELECT products", 3.0)]);
const SEARCH: Operation = operation(&CATALOG, "shop.Catalog/Search", 12.0, &[Query("SELECT products", 18.0)]);
const RECOMMEND: Operation =
    operation(&RECOMMENDATION, "shop.Recommendation/List", 20.0, &[Calls(&[&GET_PRODUCT])]);
const GET_STOCK: Operation =
    operation(&INVENTORY, "shop.Inventory/GetStock", 5.0, &[Query("SELECT stock", 4.0)]);
const RESERVE: Operation =
    operation(&INVENTORY, "shop.Inventory/Reserve", 7.0, &[Query("UPDATE stock", 8.0)]);
const GET_CART: Operation = operation(&CART, "shop.Cart/GetCart", 3.0, &[Query("HGETALL", 1.0)]);
const ADD_ITEM: Operation =
    operation(&CART, "shop.Cart/AddItem", 4.0, &[Calls(&[&GET_STOCK]), Query("HSET", 1.0)]);
const GET_QUOTE: Operation = operation(&SHIPPING, "shop.Shipping/GetQuote", 10.0, &[Calls(&[&CONVERT])]);
const CHARGE: Operation = operation(&PAYMENT, "shop.Payment/Charge", 35.0, &[Query("INSERT payments", 7.0)]);
const PLACE_ORDER: Operation = operation(
    &CHECKOUT,
    "shop.Checkout/PlaceOrder",
    12.0,
    &[Calls(&[&GET_CART]), Calls(&[&RESERVE, &GET_QUOTE]), Calls(&[&CHARGE]), Query("INSERT orders", 6.0)],
);

const PRODUCT_PAGE: Operation = operation(
    &FRONTEND,
    "GET /products/{id}",
    9.0,
    &[Calls(&[&GET_PRODUCT]), Calls(&[&CONVERT, &RECOMMEND, &GET_ADS])],
);
const SEARCH_PAGE: Operation = operation(&FRONTEND, "GET /search", 11.0, &[Calls(&[&SEARCH, &GET_ADS])]);
const CART_FORM: Operation = operation(&FRONTEND, "POST /cart", 5.0, &[Calls(&[&ADD_ITEM])]);
const CHECKOUT_FORM: Operation = operation(&FRONTEND, "POST /checkout", 7.0, &[Calls(&[&PLACE_ORDER])]);

/// The entry endpoints, each repeated in proportion to its traffic.
pub(crate) const ENDPOINTS: [&Operation; 7] =
    [&PRODUCT_PAGE, &PRODUCT_PAGE, &PRODUCT_PAGE, &SEARCH_PAGE, &CART_FORM, &CHECKOUT_FORM, &CHECKOUT_FORM];
