//! Logs in with an access key, from the variables that AWS's own tools read.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use jiff::Timestamp;
use kagero_transport::clock::Clock;
use tokio::sync::Mutex;

use super::{Aws, Identity, RoleCredentials};
use crate::outside::Variables;
use crate::{CloudError, Web};

impl Aws {
    pub(crate) fn with_key(
        web: Web,
        variables: &Variables<'_>,
        clock: Rc<dyn Clock>,
    ) -> Result<Self, CloudError> {
        let credentials = RoleCredentials {
            access_key_id: variables.required("AWS_ACCESS_KEY_ID")?,
            secret_access_key: variables.required("AWS_SECRET_ACCESS_KEY")?,
            token: variables.optional("AWS_SESSION_TOKEN"),
            expiration: Timestamp::MAX,
        };
        let api_url = variables.optional("AWS_ENDPOINT_URL_EC2");
        Ok(Self {
            web,
            metadata_url: String::new(),
            api_url: api_url.trim_end_matches('/').to_owned(),
            prefers_dual_stack: Cell::new(false),
            identity: Identity {
                instance_id: String::new(),
                region: variables.required("AWS_REGION")?,
                availability_zone: String::new(),
                instance_type: None,
            },
            clock,
            session_token: RefCell::default(),
            credentials: RefCell::new(Some(Rc::new(credentials))),
            resize_lock: Mutex::default(),
        })
    }
}
