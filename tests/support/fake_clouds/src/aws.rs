//! A fake of AWS: the instance metadata service (IMDSv2), and the Query APIs of EC2 and EC2 Auto Scaling.
//!
//! There is at most one Auto Scaling group. It is named `batch`, and the names of its machines begin with `batch`.
//! `State::scale_set_size` is its desired capacity.

use std::collections::BTreeMap;
use std::fmt::Write;

use bytes::Bytes;
use hyper::Request;
use serde_json::json;

use crate::{Answer, Power, State, header, is_for_host, page, refuse, text_response};

/// The maximum size of the Auto Scaling group.
const GROUP_SIZE_MAX: usize = 200;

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
                "architecture": "x86_64", "instanceType": "t3.small"})
            .to_string(),
        ),
        "meta-data/spot/instance-action" => state.deliver_notice(caller).map(|deadline| {
            let deadline = deadline.strftime("%Y-%m-%dT%H:%M:%SZ").to_string();
            json!({"action": "stop", "time": deadline}).to_string()
        }),
        "meta-data/events/recommendations/rebalance" => state.rebalance_recommendation.clone(),
        "meta-data/public-ipv4" => state.public_address.clone(),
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
pub(crate) fn ec2_error(code: &str) -> Answer {
    let status = match code {
        "UnauthorizedOperation" => 403,
        "DryRunOperation" => 412,
        "InsufficientInstanceCapacity" => 500,
        "RequestLimitExceeded" => 503,
        _ => 400,
    };
    let error = format!("<Error><Code>{code}</Code><Message>no</Message></Error>");
    text_response(
        status,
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
    if !is_for_host(
        request,
        &[
            &format!("{service}.eu-west-1.amazonaws.com"),
            &format!("{service}.eu-west-1.api.aws"),
        ],
    ) {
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
    if state
        .denied
        .contains(&format!("ec2:{}", parameter("Action")))
    {
        return ec2_error("UnauthorizedOperation");
    }
    if parameter("DryRun") == "true" {
        return ec2_error("DryRunOperation");
    }
    let names = machine_names(&parameter, "InstanceId");
    if !names.iter().all(|name| state.machines.contains_key(*name)) {
        return ec2_error("InvalidInstanceID.NotFound");
    }
    match parameter("Action") {
        "StartInstances" if state.refuses_spot_restarts => ec2_error("IncorrectSpotRequestState"),
        "StartInstances" if names.len() > state.quota_left() => {
            ec2_error("MaxSpotInstanceCountExceeded")
        }
        "StartInstances" if names.iter().all(|name| state.start(name)) => {
            text_response(200, "<StartInstancesResponse/>")
        }
        "StartInstances" => ec2_error("InsufficientInstanceCapacity"),
        "StopInstances" => {
            for name in names {
                let (_, power) = state.machines.get_mut(name).expect("the machine exists");
                *power = Power::Off;
            }
            text_response(200, "<StopInstancesResponse/>")
        }
        "DescribeInstances" => {
            let name = names.first().copied().unwrap_or_default();
            text_response(200, describe_instances(state, name, parameter("NextToken")))
        }
        _ => ec2_error("InvalidAction"),
    }
}

/// The machines whose ids are in the parameters `LIST.1`, `LIST.2` and so on.
fn machine_names<'a>(parameter: &dyn Fn(&str) -> &'a str, list: &str) -> Vec<&'a str> {
    (1..=1_000)
        .map_while(|number| parameter(&format!("{list}.{number}")).strip_prefix("i-"))
        .collect()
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
        && ["", &sha256_hex(request.body())].contains(&header(request, "x-amz-content-sha256"))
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
fn describe_instances(state: &State, id: &str, token: &str) -> String {
    let mut text = String::from(
        "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n<DescribeInstancesResponse xmlns=\"http://ec2.amazonaws.com/doc/2016-11-15/\"><requestId>r</requestId><reservationSet>",
    );
    let listed = state
        .machines
        .iter()
        .filter(|(name, (pool, _))| *name == id || (id.is_empty() && pool.is_some()));
    let (listed, next) = page(listed, token);
    for (name, (pool, power)) in listed {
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
    let next = next.map_or_default(|token| format!("<nextToken>{token}</nextToken>"));
    format!("{text}</reservationSet>{next}</DescribeInstancesResponse>")
}

/// An error response of Auto Scaling, whose format differs from EC2's.
pub(crate) fn scaling_error(code: &str) -> Answer {
    let error =
        format!("<Error><Type>Sender</Type><Code>{code}</Code><Message>no</Message></Error>");
    let text = format!("<ErrorResponse>{error}<RequestId>r</RequestId></ErrorResponse>");
    text_response(400, text)
}

/// Answers a request to EC2 Auto Scaling.
fn auto_scaling_api<'a>(state: &mut State, parameter: &dyn Fn(&str) -> &'a str) -> Answer {
    let asks_for_all_pools = parameter("Filters.member.1.Name") == "tag-key"
        && parameter("Filters.member.1.Values.member.1") == "kagero-pool";
    match (parameter("Action"), state.scale_set_size) {
        ("DescribeAutoScalingGroups", size)
            if asks_for_all_pools || parameter("AutoScalingGroupNames.member.1") == "batch" =>
        {
            let instances = state.set_members().map(|name| {
                format!("<member><InstanceId>i-{name}</InstanceId><LifecycleState>InService</LifecycleState></member>")
            });
            let instances = instances.collect::<Vec<_>>().concat();
            let group = size.map(|size| {
                format!("<member><AutoScalingGroupName>batch</AutoScalingGroupName><MinSize>0</MinSize><MaxSize>{GROUP_SIZE_MAX}</MaxSize>\
                    <DesiredCapacity>{size}</DesiredCapacity><Instances>{instances}</Instances><Tags><member><ResourceId>batch</ResourceId><Key>kagero-pool</Key>\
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
            let Some(capacity) = capacity.filter(|capacity| *capacity <= GROUP_SIZE_MAX) else {
                return scaling_error("ValidationError");
            };
            state.scale_set_size = Some(capacity);
            text_response(200, "<SetDesiredCapacityResponse/>")
        }
        ("DescribeScalingActivities", Some(_)) if parameter("AutoScalingGroupName") == "batch" => {
            text_response(200, describe_scaling_activities(state))
        }
        ("TerminateInstanceInAutoScalingGroup", Some(_))
            if parameter("ShouldDecrementDesiredCapacity") == "true" =>
        {
            let names = match parameter("AutoScalingGroupName") {
                "batch" => machine_names(parameter, "InstanceIds.member"),
                _ => vec![parameter("InstanceId").trim_start_matches("i-")],
            };
            if !(1..=100).contains(&names.len()) || !state.delete_members(&names) {
                return scaling_error("ValidationError");
            }
            text_response(
                200,
                "<TerminateInstanceInAutoScalingGroupResponse><TerminateInstanceInAutoScalingGroupResult/>\
                </TerminateInstanceInAutoScalingGroupResponse>",
            )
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
    } else if state.quota_left() == 0 {
        let reason = "Max spot instance count exceeded. Launching EC2 instance failed.";
        activity(22, "Launching a new EC2 instance.", "Failed", reason)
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
