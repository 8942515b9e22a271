//! The frames of the samples for the capability `e2ee`.

use chat_proto::frame::{self, Body, Event, Frame, MlsDevice, event::What, target::To};

use super::{DEVICE, alice, bob, client_id, group, received};

fn device(user: u64) -> Vec<MlsDevice> {
    vec![MlsDevice {
        user,
        device: DEVICE,
    }]
}

fn key_packages() -> Vec<(&'static str, Body)> {
    let put = frame::KeyPackagesPut {
        signature_key: "key".into(),
        packages: vec!["one".into(), "two".into()],
        last_resort: "last".into(),
        replace: true,
    };
    let stored = frame::KeyPackagesStored {
        available: 2,
        has_last_resort: true,
    };
    let claim = frame::KeyPackagesClaim {
        op_id: client_id(9),
        user: Some(frame::Target {
            to: Some(To::Name("bob".into())),
        }),
        devices: vec![DEVICE],
    };
    let claimed = frame::KeyPackagesClaimed {
        user: bob(),
        packages: vec![frame::KeyPackage {
            device: DEVICE,
            data: "last".into(),
            last_resort: true,
        }],
    };
    vec![
        ("key_packages_put", Body::KeyPackagesPut(put)),
        ("key_packages_stored", Body::KeyPackagesStored(stored)),
        ("key_packages_claim", Body::KeyPackagesClaim(claim)),
        ("key_packages_claimed", Body::KeyPackagesClaimed(claimed)),
    ]
}

fn groups() -> Vec<(&'static str, Body)> {
    let commit = frame::MlsCommit {
        op_id: client_id(10),
        group: group(),
        epoch: 3,
        commit: "commit".into(),
        welcome: "welcome".into(),
        added: device(bob()),
        removed: device(alice()),
        add_members: vec!["bob".into()],
        ..Default::default()
    };
    let join = frame::MlsJoin {
        op_id: client_id(11),
        group: group(),
        epoch: 3,
    };
    let get = frame::MlsDevicesGet { group: group() };
    let page = frame::MlsDevicesPage {
        group: group(),
        epoch: 3,
        devices: device(alice()),
        to_remove: device(alice()),
        to_add: device(bob()),
        commit_needed: true,
    };
    vec![
        ("mls_commit", Body::MlsCommit(commit)),
        ("mls_join", Body::MlsJoin(join)),
        ("mls_devices", Body::MlsDevices(get)),
        ("mls_devices_page", Body::MlsDevicesPage(page)),
    ]
}

pub(super) fn all() -> Vec<(&'static str, Frame)> {
    let mls = frame::MlsChange {
        device: DEVICE,
        epoch: 3,
        commit: "commit".into(),
        welcome: "welcome".into(),
        added: device(bob()),
        removed: device(alice()),
        reset: true,
    };
    let events = vec![Event {
        conversation: group(),
        what: Some(What::GroupChange(frame::GroupChange {
            mls: Some(mls),
            ..Default::default()
        })),
        ..received(46)
    }];
    let event = Body::Event(frame::EventBatch { events });
    let requests = key_packages().into_iter().chain(groups());
    requests
        .map(|(name, body)| (name, Frame::new(19, body)))
        .chain([("event-mls", event.into())])
        .collect()
}
