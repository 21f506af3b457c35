//! A fake of AWS: the instance metadata service (IMDSv2), and the Query APIs of EC2 and EC2 Auto Scaling.
//!
//! There is at most one Auto Scaling group. It is named `batch`, and the names of its machines begin with `batch`.
//! `State::scale_set_size` is its desired capacity.

use std::collections::BTreeMap;
use std::fmt::Write;

use bytes::Bytes;
use hyper::Request;
use serde_json::json;

use crate::{Answer, Power, State, header, is_for_host, refuse, text_response};

/// Answers a request of the machine `caller` to the instance metadata service.
pub(crate) fn metadata(state: &mut State, caller: &str, request: &Request<Bytes>) -> Answer {
    let path = request.uri().path();
    if path == "/latest/api/token" {
        let ttl = header(request, "x-aws-ec2-metadata-token-ttl-seconds");
        let is_valid = ttl
            .parse()
            .is_ok_and(|ttl: u32| (1..=21_600).contains(&ttl));
        return match request.method().as_str() {
            "PUT" if is_valid => text_response(200, format!("t{}", state.token)),
            "PUT" => refuse(400, "Bad Request"),
            _ => refuse(405, "Not Allowed"),
        };
    }
    if header(request, "x-aws-ec2-metadata-token") != format!("t{}", state.token) {
        return refuse(401, "Unauthorized");
    }
    let body = match path.trim_start_matches("/latest/") {
        "dynamic/instance-identity/document" => Some(
            json!({"instanceId": format!("i-{caller}"), "region": "eu-west-1", "availabilityZone": "eu-west-1a",
                "architecture": "x86_64"})
            .to_string(),
        ),
        "meta-data/spot/instance-action" => state.deliver_notice(caller).map(|deadline| {
            let deadline = deadline.strftime("%Y-%m-%dT%H:%M:%SZ").to_string();
            json!({"action": "stop", "time": deadline}).to_string()
        }),
        "meta-data/events/recommendations/rebalance" => state.rebalance_recommendation.clone(),
        _ if state.has_no_identity => None,
        "meta-data/iam/security-credentials/" => Some("kagero".to_owned()),
        "meta-data/iam/security-credentials/kagero" => Some(
            json!({"Code": "Success", "Type": "AWS-HMAC", "AccessKeyId": "me", "SecretAccessKey": "secret", "Token": "session",
                "Expiration": "2999-01-01T00:00:00Z"})
            .to_string(),
        ),
        _ => None,
    };
    match body {
        Some(text) => text_response(200, text),
        None => text_response(404, "<html>404 - Not Found</html>"),
    }
}

/// An error response of EC2.
fn ec2_error(code: &str) -> Answer {
    let error = format!("<Error><Code>{code}</Code><Message>no</Message></Error>");
    text_response(
        400,
        format!(
            "<?xml version=\"1.0\"?><Response><Errors>{error}</Errors><RequestID>r</RequestID></Response>"
        ),
    )
}

/// Answers a request to the API of EC2 or of Auto Scaling.
pub(crate) fn api(state: &mut State, request: &Request<Bytes>) -> Answer {
    let form = url::form_urlencoded::parse(request.body());
    let form: BTreeMap<_, _> = form.into_owned().collect();
    let parameter = |name: &str| form.get(name).map_or("", String::as_str);
    // The two APIs have different version dates.
    let service = if parameter("Version") == "2011-01-01" {
        "autoscaling"
    } else {
        "ec2"
    };
    if !is_for_host(request, &[&format!("{service}.eu-west-1.amazonaws.com")]) {
        return refuse(404, "no such host");
    }
    if !is_signed(state, request, "eu-west-1", service) {
        return ec2_error("AuthFailure");
    }
    if service == "autoscaling" {
        return auto_scaling_api(state, &parameter);
    }
    if parameter("Version") != "2016-11-15" {
        return ec2_error("InvalidParameterValue");
    }
    let id = parameter("InstanceId.1").trim_start_matches("i-");
    if !id.is_empty() && !state.machines.contains_key(id) {
        return ec2_error("InvalidInstanceID.NotFound");
    }
    match parameter("Action") {
        "StartInstances" if state.refuses_spot_restarts => ec2_error("IncorrectSpotRequestState"),
        "StartInstances" if state.start(id) => text_response(200, "<StartInstancesResponse/>"),
        "StartInstances" => ec2_error("InsufficientInstanceCapacity"),
        "StopInstances" => {
            let (_, power) = state.machines.get_mut(id).expect("the machine exists");
            *power = Power::Off;
            text_response(200, "<StopInstancesResponse/>")
        }
        "DescribeInstances" => text_response(200, describe_instances(state, id)),
        _ => ec2_error("InvalidAction"),
    }
}

/// Whether the request is signed for this region and service, with the credentials that [`metadata`] hands out.
pub(crate) fn is_signed(
    state: &State,
    request: &Request<Bytes>,
    region: &str,
    service: &str,
) -> bool {
    let authorization = header(request, "authorization");
    !state.has_no_identity
        && authorization.contains("Credential=me/")
        && authorization.contains(&format!("/{region}/{service}/aws4_request"))
        && header(request, "x-amz-security-token") == "session"
        && header(request, "x-amz-content-sha256") == sha256_hex(request.body())
}

/// SHA-256 of a body, in hexadecimal digits.
fn sha256_hex(body: &[u8]) -> String {
    let digest = ring::digest::digest(&ring::digest::SHA256, body);
    digest.as_ref().iter().fold(String::new(), |mut hex, byte| {
        write!(hex, "{byte:02x}").expect("writing to a string never fails");
        hex
    })
}

/// The response to `DescribeInstances`. It lists the instance `id`. If `id` is empty, it lists all instances that have
/// the tag `kagero-pool`.
fn describe_instances(state: &State, id: &str) -> String {
    let mut text = String::from(
        "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n<DescribeInstancesResponse xmlns=\"http://ec2.amazonaws.com/doc/2016-11-15/\"><requestId>r</requestId><reservationSet>",
    );
    for (name, (pool, power)) in &state.machines {
        let is_listed = *name == id || (id.is_empty() && pool.is_some());
        if !is_listed {
            continue;
        }
        let power = match power {
            Power::On => "<code>16</code><name>running</name>",
            Power::Stopping => "<code>64</code><name>stopping</name>",
            Power::Off => "<code>80</code><name>stopped</name>",
        };
        let tags = pool.map(|pool| format!("<item><key>kagero-pool</key><value>{pool}</value></item><item><key>Name</key><value>{name}</value></item>"));
        let group_tag = "<item><key>aws:autoscaling:groupName</key><value>batch</value></item>";
        let tags = tags.map(|tags| {
            tags + if name.starts_with("batch") {
                group_tag
            } else {
                ""
            }
        });
        write!(text, "<item><reservationId>r-1</reservationId><groupSet/><instancesSet><item><instanceId>i-{name}</instanceId>\
            <instanceState>{power}</instanceState><instanceType>t4g.small</instanceType><placement><availabilityZone>eu-west-1a</availabilityZone>\
            <tenancy>default</tenancy></placement><tagSet>{}</tagSet><hibernationOptions><configured>false</configured></hibernationOptions>\
            </item></instancesSet></item>", tags.unwrap_or_default()).expect("writing to a string never fails");
    }
    text + "</reservationSet></DescribeInstancesResponse>"
}

/// Answers a request to EC2 Auto Scaling, whose error format differs from EC2's.
fn auto_scaling_api<'a>(state: &mut State, parameter: &dyn Fn(&str) -> &'a str) -> Answer {
    let scaling_error = |code: &str| {
        let error =
            format!("<Error><Type>Sender</Type><Code>{code}</Code><Message>no</Message></Error>");
        let text = format!("<ErrorResponse>{error}<RequestId>r</RequestId></ErrorResponse>");
        text_response(400, text)
    };
    let asks_for_all_pools = parameter("Filters.member.1.Name") == "tag-key"
        && parameter("Filters.member.1.Values.member.1") == "kagero-pool";
    match (parameter("Action"), state.scale_set_size) {
        ("DescribeAutoScalingGroups", size)
            if asks_for_all_pools || parameter("AutoScalingGroupNames.member.1") == "batch" =>
        {
            let group = size.map(|size| {
                format!("<member><AutoScalingGroupName>batch</AutoScalingGroupName><MinSize>0</MinSize><MaxSize>5</MaxSize>\
                    <DesiredCapacity>{size}</DesiredCapacity><Instances/><Tags><member><ResourceId>batch</ResourceId><Key>kagero-pool</Key>\
                    <Value>batch</Value><PropagateAtLaunch>true</PropagateAtLaunch></member></Tags></member>")
            });
            text_response(
                200,
                format!(
                    "<DescribeAutoScalingGroupsResponse xmlns=\"http://autoscaling.amazonaws.com/doc/2011-01-01/\"><DescribeAutoScalingGroupsResult>\
                <AutoScalingGroups>{}</AutoScalingGroups></DescribeAutoScalingGroupsResult><ResponseMetadata><RequestId>r</RequestId>\
                </ResponseMetadata></DescribeAutoScalingGroupsResponse>",
                    group.unwrap_or_default()
                ),
            )
        }
        ("SetDesiredCapacity", Some(_)) if parameter("AutoScalingGroupName") == "batch" => {
            let capacity = parameter("DesiredCapacity").parse().ok();
            let Some(capacity) = capacity.filter(|capacity| *capacity <= 5) else {
                return scaling_error("ValidationError");
            };
            state.scale_set_size = Some(capacity);
            text_response(200, "<SetDesiredCapacityResponse/>")
        }
        ("DescribeScalingActivities", Some(_)) if parameter("AutoScalingGroupName") == "batch" => {
            text_response(200, describe_scaling_activities(state))
        }
        ("TerminateInstanceInAutoScalingGroup", Some(size))
            if parameter("ShouldDecrementDesiredCapacity") == "true" =>
        {
            let id = parameter("InstanceId").trim_start_matches("i-");
            if state.machines.remove(id).is_none() {
                return scaling_error("ValidationError");
            }
            state.scale_set_size = Some(size - 1);
            text_response(200, "<TerminateInstanceInAutoScalingGroupResponse/>")
        }
        _ => scaling_error("InvalidAction"),
    }
}

/// The response to `DescribeScalingActivities`. The Auto Scaling group has created and deleted one machine, and is
/// trying to create another.
fn describe_scaling_activities(state: &State) -> String {
    let activity = |minute: u8, description: &str, code: &str, reason: &str| {
        let message = format!("<StatusMessage>{reason}</StatusMessage>");
        let message = if reason.is_empty() { "" } else { &message };
        format!(
            "<member><ActivityId>a{minute}</ActivityId><AutoScalingGroupName>batch</AutoScalingGroupName><Cause>c</Cause><Details>{{}}</Details>\
            <Description>{description}</Description><Progress>50</Progress><StartTime>2026-11-05T08:{minute}:07.882Z</StartTime>\
            <StatusCode>{code}</StatusCode>{message}</member>"
        )
    };
    let no_capacity = "Could not launch Spot Instances. InsufficientInstanceCapacity - There is no Spot capacity available that matches your request. \
        Launching EC2 instance failed.";
    let launching = if state.has_no_capacity {
        let description = format!("Launching a new EC2 instance.  Status Reason: {no_capacity}");
        activity(22, &description, "Failed", no_capacity)
    } else {
        let description = "Launching a new EC2 instance: i-batch";
        activity(22, description, "PreInService", "")
    };
    let deleted = activity(33, "Terminating EC2 instance: i-old", "Successful", "");
    let created = activity(11, "Launching a new EC2 instance: i-old", "Successful", "");
    format!(
        "<DescribeScalingActivitiesResponse xmlns=\"http://autoscaling.amazonaws.com/doc/2011-01-01/\"><DescribeScalingActivitiesResult>\
        <Activities>{deleted}{launching}{created}</Activities></DescribeScalingActivitiesResult><ResponseMetadata><RequestId>r</RequestId>\
        </ResponseMetadata></DescribeScalingActivitiesResponse>"
    )
}
