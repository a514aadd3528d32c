//! A tenant stores, changes, compares and tests its secrets.

mod compare;
mod expiry;
mod exports;
mod gitea_rotation;
mod history;
mod limits;
mod precheck;
mod program;
mod rotate;
mod usage;
mod verdicts;
mod verify;
