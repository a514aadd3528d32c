//! An operator uses Pi with a real Kubernetes: the sync, the kubelet's plugin, and the regions'
//! chart.

mod bucket;
mod deploy;
mod drill;
mod pod_identity;
mod region_chart;
mod several_regions;
mod sync;
