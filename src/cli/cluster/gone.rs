//! `tricord cluster gone`: marks a data node as permanently lost, so that re-replication starts without
//! waiting for it.

use anyhow::Result;
use clap::Args;
use tricord_metadata_client::Cluster;
use tricord_model::NodeId;
use tricord_wire::proto::metadata::GoneResponse;

use crate::cli::TimeoutArguments;
use crate::cli::table;

/// Marks an unreachable data node as permanently lost and immediately re-replicates its shards
#[derive(Debug, Args)]
pub(crate) struct Arguments {
    /// Node ID, as shown by `cluster status`
    node: u64,
    #[command(flatten)]
    patience: TimeoutArguments,
}

/// Marks the node as lost in the metadata group and prints the effect on its replicas.
pub(super) async fn run(cluster: &Cluster, arguments: &Arguments) -> Result<()> {
    let node = NodeId(arguments.node);
    let answer = cluster.gone(node, arguments.patience.timeout).await?;
    table::print(&text(node, &answer))
}

fn text(node: NodeId, answer: &GoneResponse) -> String {
    let GoneResponse { copies, homeless, down } = *answer;
    if copies == 0 {
        return format!("node {node} is given up; it held no copy\n");
    }
    let are = |count| if count == 1 { "is" } else { "are" };
    let all = table::many(u64::from(copies), "copy");
    let mut text = format!("node {node} is given up: ");
    text.push_str(&match (copies - homeless, homeless) {
        (made, 0) => {
            format!("its {all} {} made on other data nodes now, see `tricord cluster status`\n", are(made))
        }
        (0, _) => "no other data node can take a copy of its shards yet; they are made as soon as there is one\n".into(),
        (made, left) => format!(
            "{made} of its {all} {} made on other data nodes now, {left} as soon as there is one more, or more room\n",
            are(made)
        ),
    });
    if down > 0 {
        let (shards, have) = (table::many(u64::from(down), "shard"), if down == 1 { "has" } else { "have" });
        text.push_str(&format!(
            "{shards} {have} no other copy that is in sync and alive: if its disk has survived after all, start the node \
             again; if not, restore a backup\n"
        ));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_follows_is_said() {
        let said = |copies, homeless, down| text(NodeId(3), &GoneResponse { copies, homeless, down });
        assert!(said(0, 0, 0).contains("held no copy"));
        assert!(said(16, 0, 0).contains("its 16 copies are made on other data nodes now"));
        assert!(said(16, 16, 0).contains("as soon as there is one"));
        assert!(
            said(16, 4, 2).contains("12 of its 16 copies")
                && said(16, 4, 2).contains("2 shards have no other")
        );
    }
}
