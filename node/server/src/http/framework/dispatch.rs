//! From the route table to an axum router, and one request from its head to its answer.
//!
//! Order: find the row (path, action, method); read path and query; find out who asks and whether they may;
//! read the body within its bound; run the handler; stamp the answer. A panic in a handler becomes a 500 and ends nothing else.
//!
//! What must hold: whatever comes in, what goes out is an answer of this surface: axum only
//! matches paths, and none of its own rejections is ever sent.

use std::collections::BTreeMap;
use std::panic::AssertUnwindSafe;
use std::sync::{Arc, OnceLock};
use std::time::SystemTime;

use axum::body::Body;
use axum::extract::Request;
use axum::response::Response;
use axum::routing::any;
use bytes::Bytes;
use futures_util::FutureExt;
use http::header::{ALLOW, CONTENT_LENGTH, HeaderValue, ORIGIN};
use http::{HeaderMap, Method, StatusCode};
use pennon_cluster::net::places::Place;
use pennon_cluster::offload;
use pennon_evaluator::wire::MEDIA_TYPE_EVENTS;
use tokio::time::Instant;
use tower::ServiceExt;

use super::access;
use super::answer::Answer;
use super::bare::Switch;
use super::body::{forget_body, read_body, weigh};
use super::call::Call;
use super::cors::{CorsOrigins, is_for_browsers};
use super::ofrep::{self, OfrepErrors};
use super::problem::{Problem, Slug};
use super::route::{Gives, Permission, Route, Verb};
use crate::http::App;
use crate::http::handlers::clients;

/// The handler of a body of this length leaves the async workers to other requests.
const LARGE_BODY_LEN_MIN: usize = 128 << 10;

/// The rows of one path.
type Rows = Arc<[&'static Route]>;

/// Makes the router of a table.
pub(crate) fn router(table: &'static [Route], app: Arc<App>) -> axum::Router {
    let mut paths: BTreeMap<String, Vec<&'static Route>> = BTreeMap::new();
    for route in table {
        paths
            .entry(pattern(route.action().0))
            .or_default()
            .push(route);
    }
    let mut router = axum::Router::new();
    for (pattern, rows) in paths {
        let (app, rows): (_, Rows) = (app.clone(), rows.into());
        router = router.route(
            &pattern,
            any(move |request| serve(app.clone(), rows.clone(), request)),
        );
    }
    let unknown = move |request: Request| {
        let app = app.clone();
        async move {
            let mut problem = Problem::unknown_path(request.uri().path());
            if app.upstream.is_some() {
                problem = problem.reworded(
                    "a relay serves only clients; send this request to a node of the cluster"
                        .into(),
                );
            }
            problem.into_answer().into_response(&app)
        }
    };
    let exact = router.clone().fallback(unknown).with_state(());
    // Only a path that has no route gets a second try, so that other requests pay nothing for it.
    let router = router.fallback(move |mut request: Request| {
        if let Some(uri) = ofrep::without_doubled_slash(request.uri()) {
            *request.uri_mut() = uri;
        }
        exact.clone().oneshot(request)
    });
    // Without this call, axum builds a handler's service anew for each request.
    router.with_state(())
}

/// The template with the same name at the same place of every path, as axum wants it.
fn pattern(template: &str) -> String {
    let parts = template
        .split('/')
        .enumerate()
        .map(|(at, part)| match part.as_bytes() {
            [b'{', b'*', ..] => format!("{{*p{at}}}"),
            [b'{', ..] => format!("{{p{at}}}"),
            _ => part.to_owned(),
        });
    parts.collect::<Vec<_>>().join("/")
}

const RELAY_IS_BEHIND: &str = "this request needs the cluster, or a newer state than this relay has, for example to know \
    the token; the relay's log says why it cannot reach the cluster";

async fn serve(app: Arc<App>, rows: Rows, request: Request) -> Response {
    let head = request.method() == Method::HEAD;
    let cors = app
        .cors_origins
        .headers(&rows, request.method(), request.headers());
    let ofrep = OfrepErrors::of(&rows, &request);
    let (began, asked) = (Instant::now(), OnceLock::new());
    let answered = AssertUnwindSafe(answer(app.clone(), &rows, request, &asked))
        .catch_unwind()
        .await;
    let answered = answered.unwrap_or_else(|panic| {
        let why = format!("a handler panicked: {}", panic_text(panic.as_ref()));
        Err(Problem::internal(&why))
    });
    let answered = answered.map_err(|problem| match problem.slug() {
        Slug::NoQuorum | Slug::NotFreshEnough if app.upstream.is_some() => {
            problem.reworded(RELAY_IS_BEHIND.into())
        }
        _ => problem,
    });
    let answer = answered.unwrap_or_else(|problem| match ofrep {
        Some(ofrep) => ofrep.answer(problem),
        None => problem.into_answer(),
    });
    let mut response = answer.into_response(&app);
    // Appended, because the handler may have set its own Vary.
    for (name, value) in &cors {
        response.headers_mut().append(name, value.clone());
    }
    // hyper caches this header and never moves it back, so it would keep the time of a clock that was corrected.
    if let Ok(date) = HeaderValue::try_from(httpdate::fmt_http_date(SystemTime::now())) {
        response.headers_mut().insert(http::header::DATE, date);
    }
    if let Some(operation) = asked.get() {
        let metrics = app.metrics();
        metrics.answered(operation, response.status(), began.elapsed());
    }
    if head {
        // The headers of a GET without its body; a stream that was opened for it ends here.
        let length = http_body::Body::size_hint(response.body()).exact();
        let has_content =
            ![StatusCode::NO_CONTENT, StatusCode::NOT_MODIFIED].contains(&response.status());
        if let Some(length) = length.filter(|_| has_content) {
            response
                .headers_mut()
                .insert(CONTENT_LENGTH, HeaderValue::from(length));
        }
        // Of unknown size, or axum would add `Content-Length: 0`.
        *response.body_mut() =
            Body::from_stream(futures_util::stream::empty::<std::io::Result<Bytes>>());
    }
    response
}

fn panic_text(panic: &(dyn std::any::Any + Send)) -> &str {
    let text = panic.downcast_ref::<&str>().copied();
    text.or_else(|| panic.downcast_ref::<String>().map(String::as_str))
        .unwrap_or("without a message")
}

/// Answers a request; `asked` is told which operation it is, if it is one.
async fn answer(
    app: Arc<App>,
    rows: &[&'static Route],
    request: Request,
    asked: &OnceLock<&'static str>,
) -> Result<Answer, Problem> {
    let (mut parts, body) = request.into_parts();
    let switch = parts.extensions.remove::<Switch>();
    let breakage = parts.extensions.remove();
    let path = parts.uri.path();
    let (rows, segments) = rows_of(rows, path).ok_or_else(|| Problem::unknown_path(path))?;
    if parts.method == Method::OPTIONS {
        let allow = HeaderValue::from_str(&allowed(&rows))
            .map_err(|why| Problem::internal(&why.to_string()))?;
        return Ok(Answer::empty(StatusCode::NO_CONTENT).header(ALLOW, allow));
    }
    let wanted = if parts.method == Method::HEAD {
        "GET"
    } else {
        parts.method.as_str()
    };
    let Some(route) = rows.iter().find(|route| route.method.as_str() == wanted) else {
        return Err(Problem::method_not_allowed(
            parts.method.as_str(),
            &allowed(&rows),
        ));
    };
    asked.get_or_init(|| route.operation);
    check_site(route, &parts.headers, &app.cors_origins)?;
    // The console reads its own query: the identity provider's response.
    let query = parts
        .uri
        .query()
        .filter(|_| !matches!(route.gives, Gives::Page(_)))
        .unwrap_or_default();
    let mut call = Call::read(app.clone(), route, &segments, query, parts.headers)?;
    call.breakage = breakage;
    call.place = parts.extensions.remove();
    call.switch = switch.filter(|_| parts.method == Method::GET);
    call.caller = match access::admit(&call).await {
        Ok(caller) => caller, // I12
        Err(refused) => {
            if matches!(
                refused.slug().status(),
                StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN
            ) {
                // A malformed request is not that of a client.
                let _ = clients::note_refusal(&call);
            }
            forget_body(call.headers(), body).await;
            return Err(refused);
        }
    };
    if let Some(place) = &call.place {
        check_place(&call, place)?;
    }
    let (mut _bytes, mut _values) = (None, None);
    if route.method != Verb::Get {
        (call.body, _bytes) = read_body(&call, &app.body_budgets, body).await?;
        _values = weigh(&mut call, &app.body_budgets).await?;
    }
    let caller = call.caller.clone();
    let answered = match call.body.len() >= LARGE_BODY_LEN_MIN || reads_large_pending(&app, route) {
        true => offload::each_poll((route.handler)(call)).await,
        false => (route.handler)(call).await,
    };
    // What was read is older than this look: it is nothing of after the end of a token. What was written stands.
    let view = app.plane().map(|plane| plane.view());
    let asks = route.permission != Permission::Public && !route.is_change();
    match view.is_some_and(|view| asks && !caller.stands(&view)) {
        true => Err(access::fallen(&caller)), // I12
        false => answered,
    }
}

/// At the connection limit, a page makes way for any other caller, and a stream without a regular place is refused.
fn check_place(call: &Call, place: &Arc<Place>) -> Result<(), Problem> {
    let route = call.route;
    let is_stream = matches!(route.gives, Gives::Stream | Gives::Bytes(MEDIA_TYPE_EVENTS));
    // Without authentication, only the request shows that it is a page's.
    let is_page = !call.caller.may_see_rules()
        || is_for_browsers(route) && (is_stream || call.headers().contains_key(ORIGIN));
    if is_page {
        place.offer();
    } else if route.permission != Permission::Public {
        place.claim();
    }
    if is_stream && !place.is_regular() {
        return Err(Problem::not_ready(
            "stream",
            vec!["this node is at its connection limit".into()],
        ));
    }
    Ok(())
}

/// Whether the handler may read megabytes of pending changes, however small the request is.
fn reads_large_pending(app: &App, route: &Route) -> bool {
    use Permission::{Evaluate, Public, Relay, Report, Stream};
    if matches!(
        route.permission,
        Public | Evaluate | Stream | Report | Relay
    ) {
        return false;
    }
    let plane = app.plane();
    route.path.starts_with("/v1/pending-changes")
        || plane.is_some_and(|plane| plane.view().has_large_pending_change())
}

/// The rows that a path fits, and what stands for the template's names. The action of
/// `…/{flag}:enable` is what follows the last colon.
fn rows_of<'a>(
    rows: &[&'static Route],
    path: &'a str,
) -> Option<(Vec<&'static Route>, Vec<&'a str>)> {
    let action = |route: &Route| route.action().1;
    let (stem, given) = match path.rsplit_once(':') {
        Some((stem, given)) if rows.iter().any(|route| action(route) == Some(given)) => {
            (stem, Some(given))
        }
        _ => (path, None),
    };
    let rows: Vec<_> = rows
        .iter()
        .copied()
        .filter(|route| action(route) == given)
        .collect();
    let template = rows.first()?.action().0;
    let mut rest = stem;
    let segments = template.split('/').filter_map(|part| {
        let (segment, behind) = match part.starts_with("{*") {
            true => (rest, ""),
            false => rest.split_once('/').unwrap_or((rest, "")),
        };
        rest = behind;
        part.starts_with('{').then_some(segment)
    });
    let segments: Vec<_> = segments.collect();
    // An action alone leaves no key.
    (!segments.iter().any(|segment| segment.is_empty())).then_some((rows, segments))
}

fn allowed(rows: &[&'static Route]) -> String {
    let mut methods: Vec<&str> = rows.iter().map(|route| route.method.as_str()).collect();
    if methods.contains(&"GET") {
        methods.push("HEAD");
    }
    methods.push("OPTIONS");
    methods.join(", ")
}

/// Browsers say when a page of another site makes a request. Such a page must not change anything
/// through the browser of somebody who reaches this node, which may ask for no token (I12).
fn check_site(route: &Route, headers: &HeaderMap, cors: &CorsOrigins) -> Result<(), Problem> {
    let cross_site = headers
        .get("sec-fetch-site")
        .is_some_and(|site| site == "cross-site");
    let is_allowed = || is_for_browsers(route) && cors.allowed(headers).is_some();
    if cross_site && route.is_change() && !is_allowed() {
        return Err(Problem::new(
            Slug::Forbidden,
            "cross-site writes are not allowed; use the CLI, an API client or this node's console",
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use http_body_util::BodyExt;
    use pennon_cluster::auth::AdminTokens;

    use super::*;
    use crate::http::framework::route::{self, Conditions, Gives, Permission};

    const fn row(method: Verb, path: &'static str, handler: route::Handler) -> Route {
        Route {
            method,
            path,
            permission: Permission::Public,
            operation: "test",
            tag: "test",
            summary: "test",
            body: Some(route::Body {
                is_incident: false,
                schema: "Test",
                max: 10,
            }),
            query: &[],
            min_version: false,
            conditions: Conditions::Nothing,
            gives: Gives::Text,
            errors: &[],
            kind: None,
            handler,
        }
    }

    static TABLE: &[Route] = &[
        row(Verb::Get, "/panic", |_| {
            Box::pin(async { panic!("on purpose") })
        }),
        row(Verb::Post, "/echo/{key}", |call| {
            let text = format!(
                "{} {}",
                call.segment("key").unwrap_or_default(),
                String::from_utf8_lossy(&call.body)
            );
            Box::pin(async move { Ok(Answer::text(StatusCode::OK, "text/plain", text)) })
        }),
        row(Verb::Post, "/all/{key}/of/{*rest}", |call| {
            let text = call.path_values().collect::<Vec<_>>().join(" ");
            Box::pin(async move { Ok(Answer::text(StatusCode::OK, "text/plain", text)) })
        }),
        row(Verb::Post, "/echo/{key}:shout", |_| {
            Box::pin(async { Ok(Answer::empty(StatusCode::ACCEPTED)) })
        }),
    ];

    async fn send(method: Method, path: &str, body: Body) -> (StatusCode, String) {
        let request = Request::builder()
            .method(method)
            .uri(path)
            .body(body)
            .unwrap();
        let response = router(
            TABLE,
            Arc::new(App::new("n".into(), AdminTokens::default())),
        )
        .oneshot(request)
        .await
        .unwrap();
        assert_eq!(response.headers()["pennon-node"], "n");
        let status = response.status();
        let body = response.into_body().collect().await.unwrap().to_bytes();
        (status, String::from_utf8(body.to_vec()).unwrap())
    }

    #[tokio::test]
    async fn a_panic_is_answered() {
        let (status, body) = send(Method::GET, "/panic", Body::empty()).await;
        assert_eq!(status, StatusCode::INTERNAL_SERVER_ERROR);
        assert!(
            body.contains("/problems/internal") && !body.contains("on purpose"),
            "{body}"
        );
    }

    #[tokio::test]
    async fn a_body_of_unknown_length_is_bounded_too() {
        let chunks = |count: usize| {
            let chunk = |_| Ok::<_, std::io::Error>(Bytes::from_static(b"12345"));
            Body::from_stream(futures_util::stream::iter((0..count).map(chunk)))
        };
        assert_eq!(
            send(Method::POST, "/echo/k", chunks(2)).await,
            (StatusCode::OK, "k 1234512345".into())
        );
        let (status, body) = send(Method::POST, "/echo/k", chunks(3)).await;
        assert_eq!(status, StatusCode::PAYLOAD_TOO_LARGE, "{body}");
        let broken = Body::from_stream(futures_util::stream::iter([Err::<Bytes, _>(
            std::io::Error::other("cut"),
        )]));
        assert_eq!(
            send(Method::POST, "/echo/k", broken).await.0,
            StatusCode::REQUEST_TIMEOUT
        );
    }

    #[tokio::test]
    async fn keys_and_actions_are_told_apart_at_the_last_colon() {
        let post = async |path: &str| send(Method::POST, path, Body::empty()).await;
        assert_eq!(
            post("/echo/a:b%2Fc").await,
            (StatusCode::OK, "a:b/c ".into())
        );
        assert_eq!(post("/echo/a:b:shout").await.0, StatusCode::ACCEPTED);
        let rest = post("/all/a%2Fb/of/c/d%2Fe").await;
        assert_eq!(rest, (StatusCode::OK, "a/b c/d/e".into()));
        assert_eq!(post("/all/a/of/").await.0, StatusCode::NOT_FOUND);
        assert_eq!(
            post("/echo/a%3Ashout").await,
            (StatusCode::OK, "a:shout ".into())
        );
        assert_eq!(post("/echo/:shout").await.0, StatusCode::NOT_FOUND);
        assert_eq!(post("/echo/a%zz").await.0, StatusCode::BAD_REQUEST);
    }
}
