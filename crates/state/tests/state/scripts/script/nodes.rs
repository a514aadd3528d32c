//! Script commands for the region's nodes.
//!
//! - `reserve N` reserves an id above N.
//! - `members 1,2` applies a membership entry in its own transaction.
//! - `node_ids` shows the highest and the reserved ids.

use super::*;

impl Script {
    pub(super) fn members(&mut self, args: &mut ArgumentConsumer<'_>) -> Result<String> {
        let ids = args.next_pos().ok_or("members ID,ID")?;
        let ids: Vec<u64> = ids.split(',').map(str::parse).collect::<std::result::Result<_, _>>()?;
        self.index += 1;
        let mut txn = Txn::begin(&self.state)?;
        let response = txn.members(self.index, ids)?;
        self.state.absorb(txn.finish()?.ops);
        check::check(&self.state)?;
        Ok(format!("{}\n", show(&response)))
    }

    pub(super) fn node_ids(&self) -> Result<String> {
        let query::NodeIds { highest, reserved } = query::node_ids(&self.state)?;
        Ok(format!("highest={highest} reserved={reserved:?}\n"))
    }
}
