//! A tenant stores, changes, compares and tests its secrets.

mod bulk;
mod compare;
mod copy;
mod expiry;
mod exports;
mod gitea_rotation;
mod history;
mod limits;
mod lockout;
mod manifests;
mod phrases;
mod precheck;
mod program;
mod rotate;
mod team;
mod updates;
mod usage;
mod verdicts;
mod verify;
