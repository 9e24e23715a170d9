//! Which formats the cluster uses: those that all metadata members and data nodes know. So they can be replaced by newer builds
//! in any order, and what only newer ones can read is used once all of them are new.

use tricord_routing::FORMAT_LEVEL;
use tricord_wire::{Error, ErrorKind};

use super::Member;
use crate::raft::Group;
use crate::state::{Command, State};

/// Somebody who stores something, and the newest formats that he knows; none where he has not told.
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

    /// Raises the level where everybody knows a newer one.
    pub(super) fn next_level(&self, group: &Group, state: &State) -> Option<Command> {
        if state.format_level >= FORMAT_LEVEL || !state.is_bootstrapped() {
            return None;
        }
        let known = self.known(group, state).into_iter().map(|(_, level)| level.unwrap_or(0)).min()?;
        (known > state.format_level).then_some(Command::FormatLevel(known))
    }

    /// Who keeps the cluster from the newest formats, for people.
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

    /// Refuses what builds of the first level could not read.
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
