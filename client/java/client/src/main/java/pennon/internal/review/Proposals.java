package pennon.internal.review;

import java.util.ArrayList;
import java.util.HashMap;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.function.LongSupplier;
import pennon.internal.eval.Attributes;
import pennon.internal.eval.Snapshot;
import pennon.internal.eval.StateKey;
import pennon.internal.eval.Upsert;
import pennon.internal.json.Fields;
import pennon.internal.session.Messages;
import pennon.internal.session.Nanos;

/**
 * The proposed changes that a client evaluates beside the served flags (docs/internals/streams.md).
 * Any thread may count reads, but only one may receive, expire and take counts.
 */
public final class Proposals {
  private static final int PROPOSALS_MAX = 8;
  private static final long LEASE_MAX = 30 * Nanos.SECOND;

  private static final class Proposal {
    final Map<String, Comparison> single = new HashMap<>();
    final Map<String, Comparison> bulk = new HashMap<>();
    long expiresAt;
  }

  /** Oldest first. */
  private final Map<String, Proposal> byId = new LinkedHashMap<>();

  /** A copy for reads. Null if there are none, so that a read only checks this field. */
  private volatile List<Proposal> active;

  public boolean any() {
    return active != null;
  }

  private List<Proposal> list() {
    List<Proposal> proposals = active;
    return proposals == null ? List.of() : proposals;
  }

  /** Starts, renews or ends a proposal. {@code held} is the snapshot at the time of the message. */
  public void receive(byte[] data, Snapshot held, long now) {
    Fields message = Messages.parse(data);
    String id = message.text("id");
    long lease = Math.min(Messages.millis(message, "lease_ms"), LEASE_MAX);
    expire(now);
    if (!byId.containsKey(id)) {
      if (lease == 0 || message.list("flags").isEmpty()) {
        return;
      }
      byId.put(id, load(message, held));
    }
    byId.get(id).expiresAt = now + lease;
    if (byId.size() > PROPOSALS_MAX) {
      byId.remove(byId.keySet().iterator().next());
    }
    // This publishes a new proposal, and drops one with a lease of 0.
    expire(now);
  }

  private static Proposal load(Fields message, Snapshot held) {
    List<StateKey> removals = message.objects("removals").stream().map(StateKey::of).toList();
    Snapshot proposed = held.withChanges(message.list("upserts", Upsert.class), removals);
    Proposal proposal = new Proposal();
    for (String flag : message.texts("flags")) {
      proposal.single.put(flag, new Comparison(flag, held, proposed));
      proposal.bulk.put(flag, new Comparison(flag, held, proposed));
    }
    return proposal;
  }

  /** Drops the proposals whose lease has ended, with their counts. */
  public void expire(long now) {
    byId.values().removeIf(proposal -> proposal.expiresAt <= now);
    active = byId.isEmpty() ? null : List.copyOf(byId.values());
  }

  public void read(String flag, Attributes subject, LongSupplier wallMillis) {
    for (Proposal proposal : list()) {
      Comparison comparison = proposal.single.get(flag);
      if (comparison != null) {
        comparison.read(subject, wallMillis);
      }
    }
  }

  public void readAll(Attributes subject, LongSupplier wallMillis) {
    for (Proposal proposal : list()) {
      proposal.bulk.values().forEach(comparison -> comparison.read(subject, wallMillis));
    }
  }

  /** The report entries since the last call. It restarts the sampling. */
  public List<Map<String, Object>> takeCounts() {
    List<Map<String, Object>> counts = new ArrayList<>();
    byId.forEach(
        (id, proposal) -> {
          proposal.single.values().forEach(single -> single.take(id, false, counts));
          proposal.bulk.values().forEach(bulk -> bulk.take(id, true, counts));
        });
    return counts;
  }
}
