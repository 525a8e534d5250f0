//! The HTTP client below `object_store`, which removes foreign objects from listings before they are parsed.

use crate::repository::listing::without_foreign_objects;
use futures_util::future::BoxFuture;
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpRequest, HttpResponse, HttpService, ReqwestConnector,
};

/// The factory of a [`ListingFilter`] around the default client.
#[derive(Debug)]
pub(super) struct FilteringConnector;

impl HttpConnector for FilteringConnector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        let client = ReqwestConnector::default().connect(options)?;
        Ok(HttpClient::new(ListingFilter(client)))
    }
}

#[derive(Debug)]
struct ListingFilter(HttpClient);

impl HttpService for ListingFilter {
    // This is the signature that `async_trait` gives the method.
    fn call<'a, 'future>(
        &'a self,
        request: HttpRequest,
    ) -> BoxFuture<'future, Result<HttpResponse, HttpError>>
    where
        'a: 'future,
        Self: 'future,
    {
        Box::pin(async move {
            let query = request.uri().query().unwrap_or_default();
            let is_listing = query.split('&').any(|parameter| parameter == "list-type=2");
            let response = self.0.execute(request).await?;
            if !is_listing || !response.status().is_success() {
                return Ok(response);
            }
            let (head, body) = response.into_parts();
            let page = without_foreign_objects(&String::from_utf8_lossy(&body.bytes().await?));
            Ok(HttpResponse::from_parts(head, page.into()))
        })
    }
}
