//! The names of a release's StatefulSets and pods, as the chart's `_names.tpl` gives them. No I/O.

use redoubt_admin::link::Address;

pub const NODE_PORT: u16 = 6379;

#[derive(Clone, Debug, clap::Args)]
pub struct Release {
    /// The name with which those of the release's objects begin
    #[arg(long)]
    pub name: String,
    /// The release's namespace
    #[arg(long)]
    pub namespace: String,
    /// The domain of the Kubernetes cluster
    #[arg(long, value_name = "DOMAIN")]
    cluster_domain: String,
}

#[derive(Debug, clap::Args)]
pub struct Layout {
    #[command(flatten)]
    pub release: Release,
    /// The pods of each shard
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..))]
    pub replicas: u16,
    /// The shards of a cluster; without this, the pods have Sentinels
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..))]
    pub shards: Option<u16>,
}

impl Release {
    /// The address of a pod's node, which is that of the pod's own Service.
    pub fn node(&self, pod: &str) -> Address {
        Address { host: format!("{pod}.{}.svc.{}", self.namespace, self.cluster_domain), port: NODE_PORT }
    }

    /// The pod with this host name, unless that lies outside of the release.
    pub fn pod_at<'a>(&self, host: &'a str) -> Option<&'a str> {
        let (pod, _) = host.split_once('.')?;
        let rest = set_of(pod).strip_prefix(&self.name)?;
        let is_shard = rest.strip_prefix("-shard").is_some_and(|number| number.parse::<u16>().is_ok());
        ((rest.is_empty() || is_shard) && self.node(pod).host == host).then_some(pod)
    }
}

impl Layout {
    /// The first pod of each shard, then the second of each, and so on. `cluster create` takes them in this order.
    pub fn pods(&self) -> Vec<String> {
        let name = &self.release.name;
        let sets = match self.shards {
            Some(shards) => (0..shards).map(|shard| format!("{name}-shard{shard}")).collect(),
            None => vec![name.clone()],
        };
        (0..self.replicas).flat_map(|at| sets.iter().map(move |set| format!("{set}-{at}"))).collect()
    }

    /// Whether the host is a pod of the release that this layout does without.
    pub fn drops(&self, host: &str) -> bool {
        self.release.pod_at(host).is_some_and(|pod| !self.pods().iter().any(|kept| kept == pod))
    }
}

/// A pod's StatefulSet, which is its shard.
pub fn set_of(pod: &str) -> &str {
    pod.rsplit_once('-').map_or(pod, |(set, _)| set)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_surplus_pods_of_this_release_are_dropped() {
        let release = Release { name: "db".into(), namespace: "a".into(), cluster_domain: "local".into() };
        let layout = Layout { release, replicas: 2, shards: Some(2) };
        assert_eq!(layout.pods(), ["db-shard0-0", "db-shard1-0", "db-shard0-1", "db-shard1-1"]);
        assert!(layout.drops("db-shard2-0.a.svc.local") && layout.drops("db-shard0-2.a.svc.local"));
        for host in
            ["db-shard1-1.a.svc.local", "db-shard2-0.b.svc.local", "db-2-0.a.svc.local", "10.0.0.1", ""]
        {
            assert!(!layout.drops(host), "{host}");
        }
    }
}
