//! Clusters of real `tenured` processes, driven through their ports.

mod abandoned_calls;
mod any_replica;
mod back_pressure;
mod bad_input;
mod durability;
mod failover;
mod front_proxy;
mod heartbeat_fleet;
mod init;
mod kube_ports;
mod member_tls;
mod membership;
mod pauses;
mod peer_port;
mod procedures;
mod reflection;
mod refused_starts;
mod renewal_batching;
mod security;
mod server_identity;
mod sharing;
mod shedding;
mod shipped_scripts;
mod standby;
mod status;
mod watches;
