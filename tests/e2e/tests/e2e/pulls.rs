//! A pod, Docker or Podman pulls an image with a stored login, and `pi wait` reports the result.

mod empty_root;
mod gitea;
mod kubelet;
mod password_changes;
mod plugins;
mod pod_machines;
mod pods;
mod test_registry;
mod unreliable_registry;
mod wait;
