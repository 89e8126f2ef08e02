//! Lists that come in pages: one page after the other, or so many items at once.
//!
//! What must hold: no item is skipped and none comes twice, also when a request failed or was given up
//! half-way; a later page is never older than one before it; a node that would have us turn in a
//! circle is an error.
//!
//! Left out: what is listed. A [`Page`] says what its items are and where the next one begins.

use std::fmt;
use std::marker::PhantomData;

use pennon_evaluator::Version;
use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::Value;

use super::{Admin, Collection, List, Object, Response, unexpected};
use crate::api::{PagedOperation, Request};
use crate::error::Error;

/// The most pages that are joined. Beyond that, something is wrong with the node.
const PAGES_MAX: usize = 10_000;

/// One page of a list: [`List`], [`History`](super::History), [`Audit`](super::Audit) or
/// [`EvaluationList`](super::EvaluationList).
pub trait Page: DeserializeOwned + sealed::Sealed {
    /// What it lists.
    type Item;

    /// Returns the version at which the page was read.
    fn version(&self) -> Version;

    /// Returns where the next page begins, if there is one; for [`Pages::resume`].
    fn next(&self) -> Option<&str>;

    /// Returns what is on the page.
    fn into_items(self) -> Vec<Self::Item>;
}

pub(super) mod sealed {
    /// Only this crate has pages.
    pub trait Sealed {}
}

/// A list that is read page by page. Nothing is sent before the first page is asked for.
///
/// Each page is read at its own version, never at an earlier one than the page before it. What is
/// written meanwhile may show on later pages of a list of objects; histories and the audit list go
/// back in time, so it does not show there.
///
/// ```no_run
/// # async fn example(admin: pennon_client::admin::Admin) -> Result<(), pennon_client::Error> {
/// use pennon_client::admin::Collection;
/// let mut flags = admin.pages(&Collection::Flags);
/// while let Some(page) = flags.next().await? {
///     for flag in &page.items {
///         println!("{} at version {}", flag.key, flag.version);
///     }
/// }
/// // Or so many at once, from a place that was kept; the rest with the next call.
/// let mut rest = admin.pages(&Collection::Flags).resume("checkout.new-ui");
/// let some = rest.items(500).await?;
/// println!("{} flags, {}", some.len(), if rest.is_done() { "all" } else { "and there are more" });
///
/// // Refused: a page has 10,000 items at most.
/// let refused = admin.pages(&Collection::Flags).page_len(20_000).next().await;
/// assert!(refused.is_err_and(|error| error.is_invalid()));
/// # Ok(())
/// # }
/// ```
#[must_use = "nothing is sent before a page is asked for"]
pub struct Pages<P> {
    admin: Admin,
    request: Request,
    /// The parameter that takes the `next` of a page.
    cursor: &'static str,
    page_len: Option<u32>,
    place: Place,
    page: PhantomData<fn() -> P>,
}

/// How far a list was read.
#[derive(Clone, Debug)]
struct Place {
    next: Next,
    /// The version of the page before.
    version: Option<Version>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Next {
    First,
    At(String),
    Done,
}

impl<P: Page> Pages<P> {
    pub(super) fn new<O: PagedOperation>(admin: Admin, operation: O) -> Pages<P> {
        let place = Place {
            next: Next::First,
            version: None,
        };
        Pages {
            admin,
            request: operation.into(),
            cursor: O::CURSOR,
            page_len: None,
            place,
            page: PhantomData,
        }
    }

    /// Sets how many items a page has at most, 1 to 10,000; 1,000 unless set. A page may be shorter,
    /// even empty, although others follow; one of the audit list may be longer by the rest of a
    /// change set.
    pub fn page_len(mut self, page_len: u32) -> Pages<P> {
        self.page_len = Some(page_len);
        self
    }

    /// Begins behind a place: the `next` of a page, or [`Pages::place`]. For lists by key that is a
    /// key, which need not exist; for histories and the audit list it is a version, and what comes
    /// is older.
    pub fn resume(mut self, place: impl fmt::Display) -> Pages<P> {
        self.place.next = Next::At(place.to_string());
        self
    }

    /// Returns where the next page begins; nothing before the first page and after the last.
    pub fn place(&self) -> Option<&str> {
        match &self.place.next {
            Next::At(place) => Some(place),
            Next::First | Next::Done => None,
        }
    }

    /// Whether the last page was read.
    pub fn is_done(&self) -> bool {
        self.place.next == Next::Done
    }

    /// Reads the next page; `None` after the last one. After an error the same page comes again.
    ///
    /// # Errors
    /// As [`Admin::request`], and when a node says that the next page is the one just read.
    pub async fn next(&mut self) -> Result<Option<P>, Error> {
        let Some((page, place)) = self.read(&self.place).await? else {
            return Ok(None);
        };
        self.place = place;
        Ok(Some(page.typed))
    }

    /// Reads pages until there are `enough` items or no more. The last page is kept whole, so there
    /// may be more items than that. After an error the same items come again.
    ///
    /// # Errors
    /// As [`Pages::next`].
    pub async fn items(&mut self, enough: usize) -> Result<Vec<P::Item>, Error> {
        let (mut items, mut reached) = (Vec::new(), self.place.clone());
        while items.len() < enough {
            let Some((page, place)) = self.read(&reached).await? else {
                break;
            };
            items.extend(page.typed.into_items());
            reached = place;
        }
        self.place = reached;
        Ok(items)
    }

    /// Reads the page at a place, and says where the one after it is.
    async fn read(&self, place: &Place) -> Result<Option<(Response<P>, Place)>, Error> {
        let mut request = self.request.clone();
        match &place.next {
            Next::First => {}
            Next::At(next) => _ = request.set(self.cursor, Some(next.as_str())),
            Next::Done => return Ok(None),
        }
        if self.page_len.is_some() {
            request.set("limit", self.page_len);
        }
        request.set("min_version", place.version);
        let page = self.admin.send::<P>(&request).await?;
        let next = match page.next() {
            None => Next::Done,
            Some(next) => Next::At(next.to_owned()),
        };
        if next != Next::Done && next == place.next {
            let circle = "the response repeats the previous page cursor";
            return Err(Error::protocol(circle));
        }
        let version = Some(page.version());
        Ok(Some((page, Place { next, version })))
    }
}

impl<P> fmt::Debug for Pages<P> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Pages")
            .field("request", &self.request)
            .field("place", &self.place)
            .finish_non_exhaustive()
    }
}

impl Admin {
    /// Lists objects by key, page after page.
    pub fn pages(&self, collection: &Collection) -> Pages<List> {
        Pages::new(self.clone(), collection.list())
    }

    /// Reads every page of a list, and returns the last one with the items of all.
    ///
    /// # Errors
    /// As [`Pages::next`], and beyond 10,000 pages.
    pub async fn call_all<O: PagedOperation>(
        &self,
        operation: O,
    ) -> Result<Response<O::Response>, Error> {
        join(Pages::new(self.clone(), operation), None).await
    }

    /// Reads a list one response at a time, so that a long one need not be in memory at once.
    pub fn call_pages<O: PagedOperation>(&self, operation: O) -> Responses<O::Response> {
        Responses(Pages::new(self.clone(), operation), PhantomData)
    }

    /// As [`Admin::call_all`], but stops at `count` items, 1 to 10,000. A page of the audit log also has the rest of its last change set.
    ///
    /// # Errors
    /// As [`Admin::call_all`].
    pub async fn call_first<O: PagedOperation>(
        &self,
        operation: O,
        count: u32,
    ) -> Result<Response<O::Response>, Error> {
        join(Pages::new(self.clone(), operation), Some(count)).await
    }
}

/// The responses of [`Admin::call_pages`], with the guarantees of [`Pages`].
#[derive(Debug)]
#[must_use = "nothing is sent before a page is asked for"]
pub struct Responses<T>(Pages<AnyPage<IgnoredAny>>, PhantomData<fn() -> T>);

impl<T: DeserializeOwned> Responses<T> {
    /// Reads the next page; `None` after the last one.
    ///
    /// # Errors
    /// As [`Pages::next`].
    pub async fn next(&mut self) -> Result<Option<Response<T>>, Error> {
        let Some((page, place)) = self.0.read(&self.0.place).await? else {
            return Ok(None);
        };
        let typed = serde_json::from_slice(page.bytes()).map_err(|e| unexpected(&e))?;
        self.0.place = place;
        Ok(Some(page.map(|_| typed)))
    }
}

async fn join<T: DeserializeOwned>(
    mut pages: Pages<AnyPage<Value>>,
    count: Option<u32>,
) -> Result<Response<T>, Error> {
    let mut items = Vec::new();
    for _ in 0..PAGES_MAX {
        let missing = |items: &[Value]| {
            count.map(|count| count.saturating_sub(items.len().try_into().unwrap_or(u32::MAX)))
        };
        pages.page_len = missing(&items);
        let Some((mut page, place)) = pages.read(&pages.place).await? else {
            break;
        };
        items.append(&mut page.typed.items);
        pages.place = place;
        if pages.is_done() || missing(&items) == Some(0) {
            let mut json = page.json();
            if let Some(fields) = json.as_object_mut() {
                fields.insert("items".into(), items.into());
            }
            let typed = T::deserialize(&json).map_err(|e| unexpected(&e))?;
            page.bytes = json.to_string().into();
            return Ok(page.map(|_| typed));
        }
    }
    Err(Error::protocol(format!(
        "the list has more than {PAGES_MAX} pages"
    )))
}

/// A page of any list, with its items as they were sent.
#[derive(Deserialize)]
struct AnyPage<T> {
    items: Vec<T>,
    version: Version,
    next: Option<String>,
}

impl<T> sealed::Sealed for AnyPage<T> {}

impl<T: DeserializeOwned> Page for AnyPage<T> {
    type Item = T;

    fn version(&self) -> Version {
        self.version
    }

    fn next(&self) -> Option<&str> {
        self.next.as_deref()
    }

    fn into_items(self) -> Vec<T> {
        self.items
    }
}

impl sealed::Sealed for List {}

impl Page for List {
    type Item = Object;

    fn version(&self) -> Version {
        self.version
    }

    fn next(&self) -> Option<&str> {
        self.next.as_deref()
    }

    fn into_items(self) -> Vec<Object> {
        self.items
    }
}
