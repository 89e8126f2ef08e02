//! A listener's limit on connections. Each connection has a place, and so has each further concurrent request of HTTP/2.
//!
//! Beyond the limit there are a few reserved places, each for one short request. Its caller can trade that for a regular place
//! that another has offered. Idle connections give up theirs first, and to anyone.

use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio_util::sync::CancellationToken;

/// So many requests can wait for a place however low the limit is, like the connections in a socket's backlog.
const WAITING_MIN: usize = 1_024;

/// The places of one listener.
pub struct Places {
    pub limit: usize,
    regular: Arc<Semaphore>,
    reserved: Arc<Semaphore>,
    waiting: Semaphore,
    is_wanted: watch::Sender<bool>,
    next_id: AtomicU64,
    offered: Mutex<BTreeMap<u64, Weak<Place>>>,
    /// The longest idle comes first.
    idle: Mutex<BTreeMap<u64, Weak<Place>>>,
}

/// One place. It is free again when it is dropped.
pub struct Place {
    pub places: Arc<Places>,
    id: u64,
    permit: Mutex<OwnedSemaphorePermit>,
    /// Cancelled once it is a regular place.
    pub admitted: CancellationToken,
    /// Cancelled when another has taken it. Its holder must then finish.
    pub displaced: CancellationToken,
}

impl Places {
    pub fn new(limit: usize, reserved: usize) -> Arc<Self> {
        Arc::new(Self {
            limit,
            regular: Arc::new(Semaphore::new(limit)),
            reserved: Arc::new(Semaphore::new(reserved)),
            waiting: Semaphore::new(limit.max(WAITING_MIN)),
            is_wanted: watch::Sender::new(false),
            next_id: AtomicU64::new(0),
            offered: Mutex::default(),
            idle: Mutex::default(),
        })
    }

    /// The regular places that are taken.
    pub fn in_use(&self) -> usize {
        self.limit - self.regular.available_permits()
    }

    /// The most requests that wait for a place, on all connections together.
    pub fn waiting_max(&self) -> usize {
        self.limit.max(WAITING_MIN)
    }

    /// Waits for a place for a request. Fails if too many wait.
    pub async fn take_for_request(self: &Arc<Self>) -> io::Result<Arc<Place>> {
        let _waiting = self.waiting.try_acquire().map_err(io::Error::other)?;
        self.take().await
    }

    pub(super) async fn take(self: &Arc<Self>) -> io::Result<Arc<Place>> {
        if self.regular.available_permits() + self.reserved.available_permits() == 0 {
            self.is_wanted.send_replace(true);
        }
        let admitted = CancellationToken::new();
        let permit = tokio::select! {
            biased;
            permit = self.regular.clone().acquire_owned() => permit.inspect(|_| admitted.cancel()),
            permit = self.reserved.clone().acquire_owned() => permit,
        };
        self.is_wanted.send_if_modified(std::mem::take);
        let place = Arc::new(Place {
            places: self.clone(),
            id: self.next_id.fetch_add(1, Ordering::Relaxed),
            permit: Mutex::new(permit.map_err(io::Error::other)?),
            admitted,
            displaced: CancellationToken::new(),
        });
        place.displace_idle();
        Ok(place)
    }

    /// Waits until a connection or request finds no place.
    pub async fn contended(&self) {
        let _ = self
            .is_wanted
            .subscribe()
            .wait_for(|is_wanted| *is_wanted)
            .await;
    }
}

impl Place {
    pub fn is_regular(&self) -> bool {
        self.admitted.is_cancelled() && !self.displaced.is_cancelled()
    }

    /// Lets another take this place at the limit.
    pub fn offer(self: &Arc<Self>) {
        let mut offered = lock(&self.places.offered);
        if self.is_regular() {
            offered.insert(self.id, Arc::downgrade(self));
        }
    }

    /// Withdraws the offer of a regular place, and trades a reserved one for a free or offered one.
    pub fn claim(&self) {
        self.displace_idle();

        // Dropping a place takes the lock, so this outlives the guard.
        let victim;
        let mut offered = lock(&self.places.offered);
        offered.remove(&self.id);
        if self.admitted.is_cancelled() {
            return;
        }
        if let Ok(free) = self.places.regular.clone().try_acquire_owned() {
            *lock(&self.permit) = free;
            return self.admitted.cancel();
        }
        // The newest first, so that a proxy's HTTP/2 connection goes only after the streams that it carries.
        victim = std::iter::from_fn(|| offered.pop_last()).find_map(|(_, place)| place.upgrade());
        if let Some(victim) = &victim {
            self.displace(victim);
        }
    }

    /// Until the result is dropped, any other connection can take this place at the limit.
    pub fn mark_idle(self: &Arc<Self>) -> IdleMark {
        let turn = self.places.next_id.fetch_add(1, Ordering::Relaxed);
        lock(&self.places.idle).insert(turn, Arc::downgrade(self));
        IdleMark {
            places: self.places.clone(),
            turn,
        }
    }

    fn displace_idle(&self) {
        while !self.admitted.is_cancelled() {
            let Some((_, longest)) = lock(&self.places.idle).pop_first() else {
                return;
            };
            let Some(victim) = longest.upgrade() else {
                continue;
            };
            let mut offered = lock(&self.places.offered);
            if victim.is_regular() && !self.admitted.is_cancelled() {
                offered.remove(&victim.id);
                self.displace(&victim);
            }
        }
    }

    /// Needs the lock of the offered places.
    fn displace(&self, victim: &Self) {
        debug_assert!(victim.is_regular());
        std::mem::swap(&mut *lock(&self.permit), &mut *lock(&victim.permit));
        victim.displaced.cancel();
        self.admitted.cancel();
    }
}

pub struct IdleMark {
    places: Arc<Places>,
    turn: u64,
}

impl Drop for IdleMark {
    fn drop(&mut self) {
        lock(&self.places.idle).remove(&self.turn);
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        lock(&self.places.offered).remove(&self.id);
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    fn take<const N: usize>(places: &Arc<Places>) -> [Arc<Place>; N] {
        [(); N].map(|()| places.take().now_or_never().unwrap().unwrap())
    }

    #[test]
    fn a_claim_displaces_the_newest_offer_and_keeps_the_limit() {
        let places = Places::new(2, 1);
        let [old, new, server] = take(&places);
        new.offer();
        old.offer();
        server.claim();
        assert_eq!(
            [&old, &new, &server].map(|one| one.is_regular()),
            [true, false, true]
        );
        drop(new);
        let [next] = take(&places);
        assert!(!next.is_regular());
    }

    #[test]
    fn a_withdrawn_offer_is_not_taken() {
        let [shared, server] = take(&Places::new(1, 1));
        shared.offer();
        shared.claim();
        server.claim();
        assert!(shared.is_regular() && !server.is_regular());
    }

    #[test]
    fn waiting_requests_are_bounded() {
        let places = Places::new(0, 0);
        let mut waiting =
            Vec::from_iter((0..WAITING_MIN).map(|_| Box::pin(places.take_for_request())));
        assert!(waiting.iter_mut().all(|one| one.now_or_never().is_none()));
        assert!(places.take_for_request().now_or_never().unwrap().is_err());
    }
}
