//! An operator runs the servers: starting, scaling, moving, backing up and monitoring them.

mod addresses;
mod allocator;
mod backup;
mod balancers;
mod deploy;
mod lifecycle;
mod monitoring;
mod prometheus;
mod readiness;
mod resets;
mod scale;
mod sealing;
mod signals;
mod size;
mod traces;
