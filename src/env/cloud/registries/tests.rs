//! Tests registry logins for all three clouds, against fake servers that follow the clouds' documentation.

use std::rc::Rc;

use bytes::Bytes;
use fake_clouds::State;
use hyper::{Request, Response};

use super::*;
use crate::clock::SystemClock;
use crate::cloud::{Web, aws, azure, gcp};

/// Answers the requests for registry tokens. Passes all other requests to the fake clouds, as if the machine `n1` had
/// sent them.
fn answer(request: &Request<Bytes>) -> Response<Bytes> {
    let header = |name: &str| request.headers()[name].to_str().unwrap();
    let content = match &*request.uri().to_string() {
        "https://api.ecr.ap-south-1.amazonaws.com/" => {
            assert!(header("authorization").contains("/ap-south-1/ecr/aws4_request"));
            assert!(
                header("authorization").contains("x-amz-target"),
                "the signature must cover the header `x-amz-target`"
            );
            assert_eq!(header("content-type"), "application/x-amz-json-1.1");
            // The token is `AWS:ecr` in base64.
            json!({"authorizationData": [{"authorizationToken": "QVdTOmVjcg=="}]})
        }
        "https://shop.azurecr.io/oauth2/exchange" => {
            assert_eq!(
                request.body(),
                "grant_type=access_token&service=shop.azurecr.io&access_token=registry-token"
            );
            json!({"refresh_token": "acr"})
        }
        url if url.ends_with("&resource=https://containerregistry.azure.net") => {
            json!({"access_token": "registry-token", "expires_on": "4000000000"})
        }
        _ => return State::default().answer("n1", request),
    };
    Response::new(content.to_string().into())
}

#[actix::test]
async fn each_cloud_gives_a_login_to_its_own_registry_and_to_no_other() {
    let web = Web::without_network(Rc::new(|request| Box::pin(async move { answer(&request) })));
    let (web, clock) = (web.unwrap(), Rc::new(SystemClock::new()));
    let aws = aws::Aws::connect(web.clone(), aws::Urls::default(), clock.clone()).await;
    let azure = azure::Azure::connect(web.clone(), azure::Urls::default(), clock).await;
    let gcp = gcp::Gcp::connect(web, gcp::Urls::default()).await;
    // Each case is (cloud, host of its registry, expected password). For Google, the password is the access token,
    // which is `t0` in the fake cloud.
    let cases: [(&dyn Cloud, _, _); 3] = [
        (&aws.unwrap(), "1.dkr.ecr.ap-south-1.amazonaws.com", "ecr"),
        (&azure.unwrap(), "shop.azurecr.io", "acr"),
        (&gcp.unwrap(), "europe-west1-docker.pkg.dev", "t0"),
    ];
    for (cloud, host, password) in cases {
        let image = format!("{host}/app:1");
        let secrets = [pull_secret(cloud, &image, &[]).await.unwrap().unwrap()];
        let login = credentials_of(&secrets).unwrap().password(&image);
        assert_eq!(login.unwrap().1, password);
        assert_eq!(
            pull_secret(cloud, &image, &secrets).await,
            Ok(None),
            "the pod's own password should take precedence"
        );
        for foreign_image in [
            &format!("{host}.example/app"),
            "nginx",
            "notgcr.io/app",
            "notazurecr.io/app",
            "1.dkr.ecr.s3-eu-west-1.amazonaws.com/app",
            "1.dkr.ecr.eu-west-1.elb.amazonaws.com/app",
        ] {
            assert_eq!(
                pull_secret(cloud, foreign_image, &[]).await,
                Ok(None),
                "{foreign_image}"
            );
        }
    }
}

#[test]
fn only_chinese_regions_have_the_chinese_domain() {
    let china = super::ecr_region("1.dkr.ecr.cn-north-1.amazonaws.com.cn");
    assert_eq!(china, Some("cn-north-1"));
    assert_eq!(
        super::ecr_region("1.dkr.ecr.us-east-1.amazonaws.com.cn"),
        None
    );
}
