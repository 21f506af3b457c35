//! Tests a node's side of the sockets against a driver that a function plays.

use std::collections::BTreeMap;
use std::fs;

use bytes::Bytes;
use kagero_csi::calls::{Ability, AccessMode, Mounting, Secrets};
use kagero_plugins::grpc::{self, Code, Error, Request};
use kagero_plugins::storage as csi;

use super::*;

/// Runs `test` while the folder has a driver's socket.
async fn with_driver<T>(
    folder: &Path,
    play: impl AsyncFn(Request) -> Result<Bytes, Error>,
    test: impl Future<Output = T>,
) -> T {
    let listener = grpc::listen(&folder.join("a.sock")).unwrap();
    tokio::select! {
        result = test => result,
        never = grpc::serve(listener, |request| play(request)) => match never {},
    }
}

fn driver_in(folder: &Path) -> Driver {
    Driver {
        name: "a.io".into(),
        endpoint: folder.join("a.sock").display().to_string(),
        ..Driver::default()
    }
}

fn call(step: Step) -> Call {
    Call {
        handle: "h".into(),
        staging: None,
        step,
    }
}

#[actix::test]
async fn a_driver_registers_unless_its_answers_make_no_sense() {
    for (node_id, is_accepted) in [("machine-1", true), ("", false)] {
        let folder = tempfile::tempdir().unwrap();
        fs::write(folder.path().join("no-socket"), "").unwrap();
        let (drivers, told) = (
            DriverSockets::new(folder.path()),
            std::cell::Cell::new(None),
        );
        let play = async |request: Request| {
            Ok(match request.method.rsplit('/').next().unwrap() {
                "GetInfo" => grpc::answer(&csi::PluginInfo {
                    kind: csi::CSI_PLUGIN.into(),
                    name: "a.io".into(),
                    endpoint: String::new(),
                    supported_versions: vec!["1.0.0".into()],
                }),
                "NodeGetInfo" => grpc::answer(&csi::NodeInfo {
                    node_id: node_id.into(),
                    ..csi::NodeInfo::default()
                }),
                "NodeGetCapabilities" => {
                    let capabilities = [1, 99]
                        .map(|number| csi::Capability {
                            rpc: Some(csi::Numbered { number }),
                        })
                        .to_vec();
                    grpc::answer(&csi::Capabilities { capabilities })
                }
                _ => {
                    told.set(Some(
                        request
                            .decode::<csi::RegistrationStatus>()?
                            .plugin_registered,
                    ));
                    Bytes::new()
                }
            })
        };
        let answer = with_driver(folder.path(), play, async {
            let [socket] = drivers
                .sockets(folder.path().to_str().unwrap())
                .await
                .unwrap()
                .try_into()
                .unwrap();
            drivers.register(&socket).await
        })
        .await;
        assert_eq!(told.get(), Some(is_accepted));
        match answer {
            Ok(driver) => assert_eq!(
                (driver.unwrap().abilities, is_accepted),
                (vec![Ability::Stage], true)
            ),
            Err(why) => assert!(why.contains("node id") && !is_accepted, "{why}"),
        }
    }
}

#[actix::test]
async fn a_failed_call_says_whether_it_may_have_had_an_effect() {
    use FaultKind::{Broken, Refused, Unfinished};
    for (code, kind) in [
        (Some(Code::NotFound), Refused),
        (Some(Code::Aborted), Unfinished),
        (Some(Code::Ok), Broken),
        (None, Broken),
    ] {
        let folder = tempfile::tempdir().unwrap();
        let call_limit = if code.is_some() {
            CALL_LIMIT
        } else {
            Duration::from_millis(50)
        };
        let drivers = DriverSockets {
            call_limit,
            ..DriverSockets::new(folder.path())
        };
        let play = async |_| match code {
            // It has mounted only in its own namespace.
            Some(Code::Ok) => {
                fs::create_dir_all(folder.path().join("v/mount/left")).unwrap();
                Ok(Bytes::new())
            }
            Some(code) => Err(Error::status(code, "no")),
            None => std::future::pending().await,
        };
        let mounting = Mounting {
            mode: AccessMode::OneNode,
            fs_type: String::new(),
            flags: Vec::new(),
            group: None,
            publish_context: BTreeMap::new(),
            volume_context: BTreeMap::new(),
            secrets: Secrets::default(),
        };
        let target = folder.path().join("v/mount").display().to_string();
        let (driver, publish) = (
            driver_in(folder.path()),
            call(Step::Publish {
                target,
                mounting,
                read_only: false,
                group_change: None,
                is_inline: false,
            }),
        );
        let fault = with_driver(folder.path(), play, drivers.call(&driver, publish))
            .await
            .unwrap_err();
        assert_eq!(fault.kind, kind, "{fault:?}");
    }
}

#[actix::test]
async fn cleaning_up_deletes_no_file_that_a_driver_has_left() {
    let folder = tempfile::tempdir().unwrap();
    let (drivers, driver) = (DriverSockets::new(folder.path()), driver_in(folder.path()));
    let target = folder
        .path()
        .join("pods/u/volumes/kubernetes.io~csi/v/mount");
    fs::create_dir_all(&target).unwrap();
    fs::write(target.join("table"), "rows").unwrap();
    let unpublish = call(Step::Unpublish {
        target: target.display().to_string(),
    });
    with_driver(folder.path(), async |_| Ok(Bytes::new()), async {
        drivers.call(&driver, unpublish.clone()).await.unwrap();
        assert_eq!(fs::read(target.join("table")).unwrap(), b"rows");
        fs::remove_file(target.join("table")).unwrap();
        drivers.call(&driver, unpublish).await.unwrap();
    })
    .await;
    assert_eq!(fs::read_dir(folder.path().join("pods")).unwrap().count(), 0);
}
