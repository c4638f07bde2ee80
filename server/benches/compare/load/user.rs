//! Who the clients are: `--user`.

use crate::Failure;
use detcd::pb::AuthenticateRequest;
use detcd::pb::auth_client::AuthClient;
use tonic::metadata::{Ascii, MetadataValue};
use tonic::service::Interceptor;
use tonic::transport::Channel;
use tonic::{Request, Status};

/// Goes with each request, where somebody has logged in.
#[derive(Clone, Default)]
pub(crate) struct Token(Option<MetadataValue<Ascii>>);

impl Token {
    /// Of `name:password`; without one, nobody's.
    pub(crate) async fn of(user: &str, channel: Channel) -> Result<Token, Failure> {
        if user.is_empty() {
            return Ok(Token::default());
        }
        let (name, password) = user.split_once(':').ok_or("--user is NAME:PASSWORD")?;
        let request = AuthenticateRequest { name: name.to_owned(), password: password.to_owned() };
        let answer = AuthClient::new(channel).authenticate(request).await?.into_inner();
        Ok(Token(Some(answer.token.parse()?)))
    }
}

impl Interceptor for Token {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        if let Some(token) = &self.0 {
            request.metadata_mut().insert("token", token.clone());
        }
        Ok(request)
    }
}
