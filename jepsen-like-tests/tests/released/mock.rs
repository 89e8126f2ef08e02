//! An HTTP server on loopback, in place of a webhook receiver or ClickHouse.

use std::sync::{Arc, Mutex};

use http::{Request, Response};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tokio::net::TcpListener;

pub(super) struct Mock {
    pub(super) url: String,
    respond: Respond,
    received: Mutex<Vec<Request<String>>>,
}

/// Maps the body of a request to that of the response. `None` gives a 503.
type Respond = Box<dyn Fn(&str) -> Option<String> + Send + Sync>;

impl Mock {
    /// It runs until the test's runtime ends.
    pub(super) async fn start(respond: Respond) -> Arc<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mock = Arc::new(Self {
            url: format!("http://{}", listener.local_addr().unwrap()),
            respond,
            received: Mutex::default(),
        });
        tokio::spawn(mock.clone().accept(listener));
        mock
    }

    pub(super) fn received(&self) -> Vec<Request<String>> {
        self.received.lock().unwrap().clone()
    }

    async fn accept(self: Arc<Self>, listener: TcpListener) {
        loop {
            let (stream, _) = listener.accept().await.unwrap();
            let mock = self.clone();
            let service = service_fn(move |request| mock.clone().answer(request));
            tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(stream), service));
        }
    }

    async fn answer(
        self: Arc<Self>,
        request: Request<Incoming>,
    ) -> hyper::Result<Response<String>> {
        let (head, body) = request.into_parts();
        let body = String::from_utf8(body.collect().await?.to_bytes().into()).unwrap();
        let response = match (self.respond)(&body) {
            Some(text) => Response::new(text),
            None => Response::builder().status(503).body(String::new()).unwrap(),
        };
        let request = Request::from_parts(head, body);
        self.received.lock().unwrap().push(request);
        Ok(response)
    }
}
