//! Logs in to Azure's public cloud as a service principal, with OAuth 2.0's client credentials (RFC 6749, 4.4).

use std::rc::Rc;

use jiff::Timestamp;
use kagero_transport::clock::Clock;
use reqwest::RequestBuilder;
use serde::Deserialize;

use super::{Azure, MachineMetadata, Token, Urls};
use crate::outside::Variables;
use crate::web::Answer;
use crate::{CloudError, Web};

pub(super) struct Key {
    tenant: String,
    client: String,
    secret: String,
}

impl Azure {
    pub(crate) fn with_key(
        web: Web,
        variables: &Variables<'_>,
        clock: Rc<dyn Clock>,
    ) -> Result<Self, CloudError> {
        let key = Some(Key {
            tenant: variables.required("AZURE_TENANT_ID")?,
            client: variables.required("AZURE_CLIENT_ID")?,
            secret: variables.required("AZURE_CLIENT_SECRET")?,
        });
        let identity = MachineMetadata {
            name: String::new(),
            resource_id: String::new(),
            subscription_id: variables.required("AZURE_SUBSCRIPTION_ID")?,
            resource_group_name: variables.required("AZURE_RESOURCE_GROUP")?,
            az_environment: String::new(),
            vm_size: None,
        };
        let urls = Urls {
            metadata: String::new(),
            api: "https://management.azure.com".to_owned(),
        };
        Ok(Self {
            key,
            ..Self::new(web, urls, identity, clock)
        })
    }
}

impl Key {
    pub(super) fn token_request(&self, web: &Web, service: &str) -> RequestBuilder {
        let form = url::form_urlencoded::Serializer::new(String::new())
            .append_pair("grant_type", "client_credentials")
            .append_pair("client_id", &self.client)
            .append_pair("client_secret", &self.secret)
            .append_pair("scope", &format!("{service}/.default"))
            .finish();
        let tenant = &self.tenant;
        web.post(&format!(
            "https://login.microsoftonline.com/{tenant}/oauth2/v2.0/token"
        ))
        .header("Content-Type", "application/x-www-form-urlencoded")
        .body(form)
    }
}

pub(super) fn read_token(answer: Answer, now: Timestamp) -> Result<Token, CloudError> {
    #[derive(Deserialize)]
    struct Granted {
        access_token: String,
        expires_in: u32,
    }
    let refused = |CloudError(why)| CloudError(format!("no login with AZURE_CLIENT_SECRET: {why}"));
    let granted: Granted = answer.ok_or_error().map_err(refused)?.json()?;
    Ok(Token {
        access_token: granted.access_token,
        expires_on: (now.as_second() + i64::from(granted.expires_in)).to_string(),
    })
}
