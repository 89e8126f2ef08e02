//! Cross-origin access for web pages: OFREP and event uploads, from the origins of `--cors-origin`.
//!
//! No other route gets CORS headers, so a page cannot read rules even while authentication is off.

use http::header::{
    ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS, ACCESS_CONTROL_ALLOW_ORIGIN,
    ACCESS_CONTROL_EXPOSE_HEADERS, ACCESS_CONTROL_MAX_AGE, ACCESS_CONTROL_REQUEST_HEADERS,
    ACCESS_CONTROL_REQUEST_METHOD, ORIGIN, VARY,
};
use http::{HeaderMap, HeaderValue, Method};

use super::route::{Permission, Route};

/// Origins as browsers send them, those with `*` as their first label, or `*` alone.
#[derive(Default)]
pub(crate) struct CorsOrigins(pub(crate) Vec<String>);

impl CorsOrigins {
    /// The request's origin, if it is allowed.
    pub(super) fn allowed<'a>(&self, headers: &'a HeaderMap) -> Option<&'a HeaderValue> {
        let is_allowed = |origin: &&HeaderValue| {
            self.0
                .iter()
                .any(|pattern| matches(pattern, origin.as_bytes()))
        };
        headers.get(ORIGIN).filter(is_allowed)
    }

    /// The CORS headers of the response to a request whose path has these routes.
    pub(super) fn headers(
        &self,
        routes: &[&Route],
        method: &Method,
        request: &HeaderMap,
    ) -> HeaderMap {
        let preflight = request.get(ACCESS_CONTROL_REQUEST_METHOD);
        let preflight = preflight.filter(|_| method == Method::OPTIONS);
        let wanted = preflight.map_or(method.as_str().as_bytes(), HeaderValue::as_bytes);
        let is_wanted = |route: &&Route| route.method.as_str().as_bytes() == wanted;
        let mut response = HeaderMap::new();
        if self.0.is_empty() || !routes.iter().any(|r| is_wanted(r) && is_for_browsers(r)) {
            return response;
        }
        response.insert(VARY, HeaderValue::from_static("origin"));
        let Some(origin) = self.allowed(request) else {
            return response;
        };
        response.insert(ACCESS_CONTROL_ALLOW_ORIGIN, origin.clone());
        if let Some(method) = preflight {
            response.insert(ACCESS_CONTROL_ALLOW_METHODS, method.clone());
            response.insert(ACCESS_CONTROL_MAX_AGE, HeaderValue::from_static("7200"));
            if let Some(names) = request.get(ACCESS_CONTROL_REQUEST_HEADERS) {
                response.insert(ACCESS_CONTROL_ALLOW_HEADERS, names.clone());
            }
        } else {
            let exposed = HeaderValue::from_static("etag, retry-after, pennon-version");
            response.insert(ACCESS_CONTROL_EXPOSE_HEADERS, exposed);
        }
        response
    }
}

fn matches(pattern: &str, origin: &[u8]) -> bool {
    let Some((scheme, domain)) = pattern.split_once('*') else {
        return pattern.as_bytes() == origin;
    };
    let label = origin
        .strip_prefix(scheme.as_bytes())
        .and_then(|rest| rest.strip_suffix(domain.as_bytes()));
    let is_label = |label: &[u8]| {
        !label.is_empty()
            && label
                .iter()
                .all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(byte))
    };
    pattern == "*" || label.is_some_and(is_label)
}

/// Whether pages of an allowed origin may use a route.
pub(super) fn is_for_browsers(route: &Route) -> bool {
    route.permission == Permission::Report || route.path.contains("/ofrep/")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::http::routes::ROUTES;

    fn open_to(configured: &[&str], origin: &'static str) -> Vec<&'static str> {
        let origins = CorsOrigins(configured.iter().map(ToString::to_string).collect());
        let is_open = |route: &&Route| {
            let same_path: Vec<_> = ROUTES.iter().filter(|r| r.path == route.path).collect();
            let method = route.method.as_str();
            let mut request = HeaderMap::from_iter([(ORIGIN, HeaderValue::from_static(origin))]);
            let response = origins.headers(&same_path, &method.parse().unwrap(), &request);
            request.insert(ACCESS_CONTROL_REQUEST_METHOD, method.parse().unwrap());
            let preflight = origins.headers(&same_path, &Method::OPTIONS, &request);
            let allowed = response.get(ACCESS_CONTROL_ALLOW_ORIGIN);
            assert_eq!(allowed, preflight.get(ACCESS_CONTROL_ALLOW_ORIGIN));
            allowed.is_some_and(|allowed| allowed == origin)
        };
        let open = ROUTES.iter().filter(is_open);
        open.map(|route| route.path.rsplit('}').find(|end| !end.is_empty()).unwrap())
            .collect()
    }

    #[test]
    fn only_ofrep_and_event_uploads_are_open_and_only_to_configured_origins() {
        let shop = "https://shop.example";
        let mut open = open_to(&[shop], shop);
        assert_eq!(open, open_to(&["*"], shop));
        open.sort_unstable();
        open.dedup();
        let expected = [
            "/events",
            "/events:check",
            "/exposures",
            "/ofrep/v1/evaluate/flags",
            "/ofrep/v1/evaluate/flags/{*flag",
            "/ofrep/v1/stream",
            "/page-reports",
        ];
        assert_eq!(open, expected);
        assert!(open_to(&[], shop).is_empty());
        for other in ["http://shop.example", "https://shop.example.net", "null"] {
            assert!(open_to(&[shop], other).is_empty(), "{other}");
        }
    }

    #[test]
    fn a_wildcard_stands_for_one_label() {
        let allows = |origin: &str| matches("https://*.preview.example.com", origin.as_bytes());
        assert!(allows("https://pr-17.preview.example.com"));
        for origin in [
            "https://preview.example.com",
            "https://.preview.example.com",
            "https://a.b.preview.example.com",
            "http://a.preview.example.com",
            "https://a.preview.example.com:8443",
            "https://a.preview.example.com.other.test",
        ] {
            assert!(!allows(origin), "{origin}");
        }
    }
}
