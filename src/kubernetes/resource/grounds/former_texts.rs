//! Reads the messages that version 0.1.0 sends and has stored. These texts are frozen: they follow no rewording.

use super::Ground;
use super::scheduling::Obstacle;
use crate::Status;

pub(super) fn ground(status: &Status) -> Option<Ground> {
    let says = |words| status.message.contains(words);
    Some(match status.code {
        403 if says("violates PodSecurity") => Ground::PodSecurity,
        403 if says("no PriorityClass with name") => Ground::NoPriorityClass,
        403 => {
            let (_, amounts) = status.message.split_once(", used: ")?;
            let (used, limit) = amounts.split_once(", limited: ")?;
            if used == limit && !limit.contains("=0") {
                Ground::QuotaJustFull
            } else {
                Ground::QuotaExceeded
            }
        }
        429 if status.message
            == "an admission webhook must be asked about this first; try again" =>
        {
            Ground::AwaitingWebhook
        }
        503 if says("this node is in no cluster: ") => Ground::NoCluster,
        500..
            if says("failed calling webhook")
                || says("conversion webhook for")
                || says("admission webhook") =>
        {
            Ground::WebhookFailed
        }
        _ => return None,
    })
}

pub(super) fn words(obstacle: Obstacle) -> &'static str {
    match obstacle {
        Obstacle::NoNodes => "no nodes available to schedule pods",
        Obstacle::Unschedulable => "were unschedulable",
        Obstacle::Untolerated => "had untolerated taint",
        Obstacle::TerminationNotice => "had a termination notice",
        Obstacle::NodeAffinity => "didn't match Pod's node affinity/selector",
        Obstacle::HostPortInUse => "didn't have free ports for the requested pod ports",
        Obstacle::TooManyPods => "Too many pods",
        Obstacle::Insufficient => "Insufficient ",
        Obstacle::VolumeElsewhere => "had volume node affinity conflict",
        Obstacle::NoVolume => "didn't find available persistent volumes to bind",
        Obstacle::VolumeLimit => "exceed max volume count",
        Obstacle::Spread => "didn't match pod topology spread constraints",
        Obstacle::PodAffinity => "didn't match pod affinity rules",
        Obstacle::PodAntiAffinity => "didn't match pod anti-affinity rules",
        Obstacle::ExistingAntiAffinity => "didn't satisfy existing pods anti-affinity rules",
    }
}
