//! Grounds do not depend on the wording, and the texts of version 0.1.0 keep their meaning.

use super::scheduling::Obstacle;
use super::*;
use crate::kinds::registry::find;

#[test]
fn a_former_text_counts_only_without_a_ground() {
    for (code, text, ground) in [
        (
            429,
            "an admission webhook must be asked about this first; try again",
            Ground::AwaitingWebhook,
        ),
        (
            500,
            "Internal error occurred: failed calling webhook",
            Ground::WebhookFailed,
        ),
        (
            504,
            "the admission webhooks did not answer within 30 s",
            Ground::WebhookFailed,
        ),
        (
            403,
            "requested: pods=1, used: pods=2, limited: pods=2",
            Ground::QuotaJustFull,
        ),
        (
            403,
            "requested: pods=1, used: pods=0, limited: pods=0",
            Ground::QuotaExceeded,
        ),
        (
            403,
            "is forbidden: violates PodSecurity",
            Ground::PodSecurity,
        ),
        (
            403,
            "no PriorityClass with name a was found",
            Ground::NoPriorityClass,
        ),
        (
            503,
            "this node is in no cluster: it waits",
            Ground::NoCluster,
        ),
    ] {
        let mut former = Status::new(code, "", text);
        assert_eq!(former.ground(), Some(ground));
        former.details = json!({HEADER: "OfALaterRelease"}).to_string();
        assert_eq!(former.ground(), None);
        let reworded = Status::new(code, "", "no");
        assert_eq!(reworded.ground(), None);
        assert_eq!(reworded.because(ground).ground(), Some(ground));
    }
}

#[test]
fn a_ground_is_not_in_the_body() {
    for status in [Status::timeout("a"), Status::too_many_requests("a", 1)] {
        assert_eq!(
            status.to_json(),
            status.because(Ground::NoCluster).to_json()
        );
    }
}

#[test]
fn details_tell_what_is_missing() {
    let judge = |mut status: Status| {
        status.message.clear();
        (status.is_not_served(), status.lacks_namespace("a"))
    };
    let not_found = |plural| Status::not_found(find("", "v1", plural).unwrap(), "a");
    assert_eq!(judge(Status::not_served("", "a", None)), (true, false));
    assert_eq!(judge(not_found("namespaces")), (false, true));
    assert_eq!(judge(not_found("pods")), (false, false));
}

#[test]
fn each_obstacle_is_read_as_itself_in_its_present_and_former_words() {
    use Obstacle::*;
    let all = [
        NoNodes,
        Unschedulable,
        Untolerated,
        TerminationNotice,
        NodeAffinity,
        HostPortInUse,
        TooManyPods,
        Insufficient,
        VolumeElsewhere,
        NoVolume,
        VolumeLimit,
        Spread,
        PodAffinity,
        PodAntiAffinity,
        ExistingAntiAffinity,
    ];
    for written in all {
        for words in [&written.to_string(), former_texts::words(written)] {
            let message = format!("0/1 nodes are available: 1 {words}.");
            let read: Vec<_> = all.into_iter().filter(|it| it.is_in(&message)).collect();
            assert_eq!(read, [written]);
        }
    }
}
