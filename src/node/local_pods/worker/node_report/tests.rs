//! Tests of the reports' texts.

use kagero_agent::PodRef;
use kagero_interfaces::runtime::stats::{Counters, Figure, FileSystemStats};
use serde_json::{Value, json};

use super::volumes::PodClaim;
use super::*;

fn container(pod: &str, name: &str) -> ContainerStats {
    let figures = [
        (Figure::CpuNanos, 1_500_000_000),
        (Figure::WorkingSetBytes, 700),
        (Figure::MemoryLimitBytes, 1_000),
    ];
    ContainerStats {
        pod: PodRef {
            namespace: "shop".into(),
            name: pod.into(),
            uid: format!("uid-{pod}"),
            unique: false,
        },
        name: name.into(),
        id: format!("id-{name}"),
        sandbox_id: "box".into(),
        image: "a\"b".into(),
        started_at: Timestamp::UNIX_EPOCH,
        counters: Counters {
            cgroup: "/c".into(),
            figures: figures.into(),
            disks: [("/dev/sda".into(), [(Figure::Writes, 2)].into())].into(),
            interfaces: [("eth0".into(), [(Figure::ReceivedBytes, 9)].into())].into(),
        },
    }
}

/// Two pods share a claim. The containers of `web` are not next to each other, and only `db` ran a moment ago.
fn text_of(report: NodeReport) -> String {
    let claim = |pod: &str| {
        let claim = PodClaim {
            namespace: "shop".into(),
            claim: "data".into(),
            pod_uid: format!("uid-{pod}"),
            volume: "files".into(),
        };
        let stats = FileSystemStats {
            used_bytes: 5,
            ..FileSystemStats::default()
        };
        (claim, stats)
    };
    let earlier_usage = Usage {
        cpu_nanos: 1_400_000_000,
        memory_bytes: 0,
    };
    let containers = [("web", "main"), ("db", "main"), ("web", "side")];
    let sample = Sample {
        node: "n1".into(),
        time: Timestamp::from_second(7).unwrap(),
        stats: Stats {
            containers: containers.map(|(pod, name)| container(pod, name)).into(),
            ..Stats::default()
        },
        claims: vec![claim("web"), claim("db")],
        earlier: Earlier {
            age: Duration::from_millis(500),
            machine: None,
            pods: vec![PodUsage {
                uid: "uid-db".into(),
                containers: [("main".to_owned(), earlier_usage)].into(),
            }],
        },
        ..Sample::default()
    };
    write(report, sample, &Registry::new()).unwrap()
}

#[test]
fn each_series_appears_once_with_the_kubelets_labels() {
    let of_main = r#"id="/c",image="a\"b",name="id-main",namespace="shop",pod="web"}"#;
    let expected = [
        (NodeReport::Cadvisor, "# TYPE container_cpu_usage_seconds_total counter".to_owned()),
        (NodeReport::Cadvisor, format!(r#"container_cpu_usage_seconds_total{{container="main",cpu="total",{of_main} 1.5"#)),
        (NodeReport::Cadvisor, format!(r#"container_fs_writes_total{{container="main",device="/dev/sda",{of_main} 2"#)),
        (NodeReport::Cadvisor, r#"container_network_receive_bytes_total{container="",id="/sandbox/box",image="sandbox",interface="eth0",name="box",namespace="shop",pod="web"} 9"#.to_owned()),
        (NodeReport::Resource, r#"pod_memory_working_set_bytes{namespace="shop",pod="web"} 1400 7000"#.to_owned()),
        (NodeReport::Metrics, r#"kubelet_node_name{node="n1"} 1"#.to_owned()),
        (NodeReport::Metrics, r#"kubelet_volume_stats_used_bytes{namespace="shop",persistentvolumeclaim="data"} 5"#.to_owned()),
    ];
    for (report, line) in expected {
        let text = text_of(report);
        let count = text.lines().filter(|one| *one == line).count();
        assert_eq!(count, 1, "{line}\n{text}");
    }
}

#[test]
fn the_summary_adds_up_containers_and_leaves_out_what_is_unknown() {
    let summary: Value = serde_json::from_str(&text_of(NodeReport::Summary)).unwrap();
    assert_eq!(summary["node"], json!({"nodeName": "n1"}));
    let [db, web] = &summary["pods"].as_array().unwrap()[..] else {
        panic!("{summary}");
    };
    let time = "1970-01-01T00:00:07Z";
    assert_eq!(db["cpu"]["usageNanoCores"], 200_000_000);
    let cpu = json!({"time": time, "usageCoreNanoSeconds": 3_000_000_000_u64});
    assert_eq!(web["cpu"], cpu);
    let memory = json!({"time": time, "workingSetBytes": 700, "availableBytes": 300});
    assert_eq!(web["containers"][1]["memory"], memory);
    assert_eq!(web["network"]["rxBytes"], 9);
    assert_eq!(web["volume"][0]["pvcRef"]["name"], "data");
}
