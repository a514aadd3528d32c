//! An operator sets up and changes a cluster from its cluster file: generating, deploying,
//! restarting and restoring.

mod cluster_apply;
mod generate;
mod over_ssh;
mod phrases;
