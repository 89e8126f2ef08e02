package session

import (
	"errors"
	"fmt"
	"time"

	"pennon/internal/eval"
	"pennon/internal/wire"
)

func (s *Session) onMessage(m *wire.Message, now time.Duration) []Effect {
	s.stream.note(m, now)
	if s.stream.works {
		s.polls.streamCame()
	}
	s.status.Responses++
	s.status.TokenRejected = false
	if m.Name == wire.Goodbye {
		return s.part(m.Retry, now)
	}
	if m.Name == wire.VisibilityEvent {
		s.stream.visibility = m.Visibility
		return nil
	}
	if m.Name == wire.ProposalEvent {
		if s.held == nil {
			return nil
		}
		return []Effect{{Kind: Review, Message: m}}
	}
	changed, err := s.take(m, s.stream.proof(m, now), now)
	if err != nil {
		s.polls.streamCame()
		return s.giveUp(err, now)
	}
	return publishIf(changed)
}

// onPolled treats a response as a stream that sends a hello and one message, and ends.
func (s *Session) onPolled(m *wire.Message, now time.Duration) []Effect {
	s.status.TokenRejected = false
	s.stream.visibility = m.Visibility
	greeting := *m
	greeting.Name, greeting.Heartbeat = wire.Hello, min(m.Bound/4, pollHeartbeatMax).Truncate(time.Millisecond)
	changed := false
	for _, message := range []*wire.Message{&greeting, m} {
		isNews, err := s.take(message, s.stream.proof(m, now), now)
		if err != nil {
			return s.giveUp(err, now)
		}
		changed = changed || isNews
	}
	s.status.Responses++
	if s.isPreloading {
		s.isWithheld = true
		return s.reconnect(now)
	}
	s.receipts.hurry() // Polls are already spread.
	s.polls.pollCame(s.settings.Random, now)
	var bound time.Duration
	if s.held != nil {
		bound = s.held.bound
	}
	pause := s.settings.Random.between(0.75, bound/3)
	if s.held == nil || s.held.ClusterID != m.ClusterID {
		s.receipts.close()
	}
	// A node that is cut off from the cluster still answers polls.
	if m.FreshAge > m.Bound/2 && s.endpoints.otherAt() <= now {
		s.noteFailure(lateStale.error())
		s.endpoints.failed(failure{later, pause}, now)
		return append(publishIf(changed), s.turn(moveTimeMax, now)...)
	}
	if s.phase, s.until = waiting, now+pause; s.polls.probing {
		s.until = now
	}
	return publishIf(changed)
}

func publishIf(changed bool) []Effect {
	if !changed {
		return nil
	}
	return []Effect{{Kind: Publish}}
}

func (s *Session) giveUp(err error, now time.Duration) []Effect {
	return s.leave(&wire.Error{Kind: wire.Protocol, Err: err}, failure{kind: refused}, now)
}

// take reports whether what is held has changed.
func (s *Session) take(m *wire.Message, p proof, now time.Duration) (bool, error) {
	h := s.stream.hello
	switch {
	case m.Name == wire.Hello:
		return s.onHello(m, p, now)
	case h == nil:
		return false, fmt.Errorf("the node sent an unexpected %s", m.Name)
	case m.Name == wire.Snapshot:
		return true, s.onSnapshot(m, p, now)
	case m.Name == wire.Delta:
		return true, s.onDelta(m.Delta, p, now)
	case m.Name == wire.Heartbeat:
		return s.onHeartbeat(m.Version, p, now), nil
	case m.Name == wire.Reset:
		h.fullSince = min(h.fullSince, now)
	case m.Name == wire.Acknowledge:
		s.receipts.ask(m.Version)
	}
	return false, nil
}

func (s *Session) onHello(m *wire.Message, p proof, now time.Duration) (bool, error) {
	if m.Environment != s.settings.Environment {
		return false, fmt.Errorf("the node streams environment %.256q, not %q", m.Environment, s.settings.Environment)
	}
	if err := s.checkCluster(m.ClusterID, m.Version); err != nil {
		return false, err
	}
	before := s.stream.hello
	if before != nil && before.clusterID != m.ClusterID {
		return false, errors.New("the node reported a different cluster id than before")
	}
	mayResume := s.held != nil && (s.request.Resumes || before != nil && !before.awaitsSnapshot())
	if !mayResume && m.Intent != wire.IntentFull {
		return false, errors.New("the node resumed the stream, but the client has no snapshot")
	}

	// A proof from one cluster says nothing about a snapshot that may be from another.
	isSameCluster := s.held != nil && s.held.ClusterID != "" && s.held.ClusterID == m.ClusterID
	h := &hello{clusterID: m.ClusterID, bound: m.Bound, heartbeat: m.Heartbeat, fullSince: Never, proof: p, at: now}
	if !isSameCluster || m.Intent == wire.IntentFull {
		h.fullSince = now
	}
	s.stream.greet(h)
	s.receipts.open(m.Heartbeat)
	if !isSameCluster {
		return false, nil
	}
	oldBound := s.held.bound
	s.held = s.held.withBound(m.Bound, s.settings.StalenessMax)
	return s.prove(m.Version, p, now) || s.held.bound != oldBound, nil
}

func (s *Session) isForeign(clusterID string) bool {
	return s.held != nil && s.held.ClusterID != "" && s.held.ClusterID != clusterID
}

// checkCluster accepts another cluster only at a higher version, which is how one restored from a backup appears.
func (s *Session) checkCluster(clusterID string, version uint64) error {
	if s.isForeign(clusterID) && version <= s.held.Version {
		return fmt.Errorf("the node belongs to cluster %.64s at version %d; the client has cluster %.64s at version %d, "+
			"and versions cannot decrease. If the cluster was rebuilt, run `pennon restore` there with a backup, "+
			"or delete the client's cache file and bootstrap data and restart it", clusterID, version, s.held.ClusterID, s.held.Version)
	}
	return nil
}

func (s *Session) onSnapshot(m *wire.Message, p proof, now time.Duration) error {
	h := s.stream.hello
	s.hasUpdated = true
	if err := s.checkCluster(h.clusterID, m.Version); err != nil {
		return err
	}
	next := Held{ClusterID: h.clusterID, Visibility: s.stream.visibility, proof: p}
	if s.held != nil && m.Version < s.held.Version {
		return fmt.Errorf("the node offers version %d, older than %d", m.Version, s.held.Version)
	}
	if s.held != nil && s.held.ClusterID == h.clusterID {
		next.proof, next.Readable = s.held.proof.fresher(p), s.held.Readable
	}
	snapshot, err := eval.Load(m.Version, m.States)
	if err == nil {
		err = snapshot.Check(m.Digest)
	}
	if err != nil {
		s.wantsFull = true
		return fmt.Errorf("invalid snapshot: %w", err)
	}
	s.held = next.withSnapshot(snapshot).withBound(h.bound, s.settings.StalenessMax)
	s.wantsFull, h.fullSince = false, Never
	s.changed(now)
	s.noteProof(next.proof, now)
	return nil
}

func (s *Session) onDelta(delta *eval.Delta, p proof, now time.Duration) error {
	if s.stream.hello.awaitsSnapshot() {
		return errors.New("the node sent a delta where a snapshot was expected")
	}
	s.hasUpdated = true
	snapshot, err := s.held.Apply(delta)
	if err != nil {
		// After a gap the snapshot is still good, and the next stream can resume from it.
		s.wantsFull = s.wantsFull || !errors.Is(err, eval.ErrGap)
		return fmt.Errorf("invalid delta: %w", err)
	}
	s.held = s.held.withSnapshot(snapshot).withVisibility(s.stream.visibility)
	s.changed(now)
	s.prove(delta.To, p, now)
	return nil
}

func (s *Session) onHeartbeat(version uint64, p proof, now time.Duration) bool {
	if s.stream.hello.awaitsSnapshot() {
		return false
	}
	// The stream has no gaps, so nothing changed up to this version.
	advances := version > s.held.Version
	if advances {
		s.held = s.held.withSnapshot(s.held.WithVersion(version))
	}
	// A node that lags does not know the visibility of the held flags.
	hasNewVisibility := version == s.held.Version && s.held.Visibility != s.stream.visibility
	if hasNewVisibility {
		s.held = s.held.withVisibility(s.stream.visibility)
	}
	return s.prove(version, p, now) || advances || hasNewVisibility
}

func (s *Session) changed(now time.Duration) {
	s.saves.isDue = true
	s.receipts.changed(now)
}

// prove keeps a proof about a version that the snapshot includes, and reports whether it is a better one.
func (s *Session) prove(version uint64, p proof, now time.Duration) bool {
	if version > s.held.Version {
		return false
	}
	s.noteProof(p, now)
	if s.held.proof.fresher(p) == s.held.proof {
		return false
	}
	s.held = s.held.withProof(p)
	return true
}

func (s *Session) noteProof(p proof, now time.Duration) {
	h := s.stream.hello
	h.proof = h.proof.fresher(p)
	if p.age(now) <= h.bound {
		s.endpoints.succeeded()
	}
}
