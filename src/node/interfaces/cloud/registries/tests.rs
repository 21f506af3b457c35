//! Tests registry logins for all three clouds, against fake servers that follow the clouds' documentation.

use std::rc::Rc;

use fake_clouds::State;

use super::*;
use crate::clock::SystemClock;
use crate::cloud::{Web, aws, azure, gcp};

#[actix::test]
async fn each_cloud_gives_a_login_to_its_own_registry_and_to_no_other() {
    let web = Web::without_network(Rc::new(|request| {
        Box::pin(async move { State::default().answer("n1", &request) })
    }));
    let (web, clock) = (web.unwrap(), Rc::new(SystemClock::new()));
    let aws = aws::Aws::connect(web.clone(), aws::Urls::default(), clock.clone()).await;
    let azure = azure::Azure::connect(web.clone(), azure::Urls::default(), clock).await;
    let gcp = gcp::Gcp::connect(web, gcp::Urls::default()).await;
    // Each case is (cloud, host of its registry, expected password). For Google, the password is the access token,
    // which is `t0` in the fake cloud.
    let cases: [(&dyn Cloud, _, _); 4] = [
        (aws.as_ref().unwrap(), "1.dkr-ecr.ap-south-1.on.aws", "ecr"),
        (
            aws.as_ref().unwrap(),
            "1.dkr.ecr.ap-south-1.amazonaws.com",
            "ecr",
        ),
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
            "1.dkr-ecr.eu-x.lambda-url.eu-west-1.on.aws/app",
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
