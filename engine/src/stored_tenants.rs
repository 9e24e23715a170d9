//! Lists all tenants with data. The cluster status has only the largest ones, so this reads pages from the data nodes.

use std::collections::BTreeSet;
use std::time::Duration;

use tricord_model::{NodeId, Tenant};
use tricord_wire::proto::datanode::NodeStatusRequest;

use crate::engine::Engine;
use crate::error::Error;

const PAGE_TIMEOUT: Duration = Duration::from_secs(3);

/// Adds the names of all pages to `tenants`. `fetch` returns the sorted page that starts after a name.
async fn read_pages<F>(tenants: &mut BTreeSet<Tenant>, fetch: impl Fn(String) -> F) -> Result<(), Error>
where
    F: Future<Output = Result<Vec<String>, Error>>,
{
    let mut after = String::new();
    loop {
        let mut page = fetch(after).await?;
        tenants.extend(page.iter().filter_map(|name| Tenant::new(name).ok()));
        let Some(last) = page.pop() else { return Ok(()) };
        after = last;
    }
}

async fn fetch_page(engine: &Engine, node: NodeId, after: String) -> Result<Vec<String>, Error> {
    let service = engine.scatter().cluster().data_node(node)?;
    let request = NodeStatusRequest { tenants_after: Some(after), ..NodeStatusRequest::default() };
    let status = tokio::time::timeout(PAGE_TIMEOUT, service.status(request))
        .await
        .map_err(|_| Error::Unavailable(format!("timeout listing the tenants of data node {}", node.0)))??;
    Ok(status.tenants)
}

/// Returns the tenants that have data in any shard with a primary.
///
/// # Errors
/// Fails if a primary does not respond.
#[tricord_runtime::boxed_future]
pub async fn list(engine: &Engine) -> Result<BTreeSet<Tenant>, Error> {
    let primaries: BTreeSet<NodeId> =
        engine.scatter().cluster().map().shards.iter().filter_map(|shard| shard.primary).collect();

    let mut tenants = BTreeSet::new();
    for node in primaries {
        read_pages(&mut tenants, |after| fetch_page(engine, node, after)).await?;
    }
    Ok(tenants)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn reads_every_page() {
        let names = ["a", "b", "c", "d", "e"];
        let fetch = |after: String| {
            let later = names.into_iter().filter(|name| *name > after.as_str());
            let page: Vec<String> = later.take(2).map(str::to_owned).collect();
            std::future::ready(Ok::<_, Error>(page))
        };

        let mut tenants = BTreeSet::new();
        read_pages(&mut tenants, fetch).await.unwrap();
        assert!(tenants.iter().map(Tenant::as_str).eq(names));
    }
}
