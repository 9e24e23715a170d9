//! The cluster's format level: the highest level that all metadata members and data nodes support. Processes
//! can be upgraded in any order, because a new format is used only after all of them can read it.

use tricord_routing::FORMAT_LEVEL;
use tricord_wire::{Error, ErrorKind};

use super::Member;
use crate::raft::Group;
use crate::state::{Command, State};

/// The display name of a member or data node, and its highest supported format level if it has reported one.
type Known = (String, Option<u32>);

impl Member {
    fn known(&self, group: &Group, state: &State) -> Vec<Known> {
        let members = group.members().into_iter();
        let members =
            members.map(|(id, at, _)| (format!("metadata member {id} ({at})"), group.format_level(id)));
        let controller = self.controller.lock();
        let nodes = state
            .data_nodes()
            .map(|node| (format!("data node {} ({})", node.id, node.rpc), controller.format_level(node.id)));
        members.chain(nodes).collect()
    }

    /// Returns a command that raises the format level if all members and data nodes support a higher one.
    pub(super) fn next_level(&self, group: &Group, state: &State) -> Option<Command> {
        if state.format_level >= FORMAT_LEVEL || !state.is_bootstrapped() {
            return None;
        }
        let known = self.known(group, state).into_iter().map(|(_, level)| level.unwrap_or(0)).min()?;
        (known > state.format_level).then_some(Command::FormatLevel(known))
    }

    /// Returns a user-facing description of each member or data node that prevents the use of the newest
    /// format level.
    pub(super) fn behind(&self, group: &Group, state: &State) -> Vec<String> {
        if state.format_level >= FORMAT_LEVEL {
            return Vec::new();
        }
        let why = |(who, level): Known| match level {
            Some(FORMAT_LEVEL..) => None,
            Some(_) => Some(format!("{who} is of an older build")),
            None => Some(format!("{who} has not said of which build it is")),
        };
        self.known(group, state).into_iter().filter_map(why).collect()
    }

    /// Guards the commands that versions with format level 1 cannot read.
    pub(super) fn check_level(&self, group: &Group) -> Result<(), Error> {
        self.require_level(group, 2)
    }

    /// Fails until all metadata members and data nodes support format level `level`.
    pub(super) fn require_level(&self, group: &Group, level: u32) -> Result<(), Error> {
        let state = self.state();
        if state.format_level >= level {
            return Ok(());
        }
        match self.behind(group, &state).as_slice() {
            [] => Err(Error::new(ErrorKind::Unavailable, "the cluster is about to use newer formats")),
            behind => Err(Error::new(
                ErrorKind::Conflict,
                format!("this waits until everything is upgraded: {}", behind.join(", ")),
            )),
        }
    }
}
