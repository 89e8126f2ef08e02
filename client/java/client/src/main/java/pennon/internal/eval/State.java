package pennon.internal.eval;

import java.util.ArrayList;
import java.util.List;
import pennon.internal.json.Fields;
import pennon.internal.json.InvalidDataException;
import pennon.internal.json.Json;
import pennon.internal.usage.CallerDefault;
import pennon.internal.usage.Counter;
import pennon.internal.usage.Result;

/**
 * One flag or segment, ready for evaluation.
 *
 * @param source the state as JSON, for the disk cache and as the base of edits
 * @param uses the states that it names, as often as it names them
 * @param flag null unless it is a flag whose variants and switches are readable
 * @param segment null unless it is a readable segment
 * @param problem why it is unreadable, or null
 * @param reads counts a flag's reads that got no variant
 */
public record State(
    StateKey key,
    Digest hash,
    Source source,
    long changedAt,
    List<StateKey> uses,
    Flag flag,
    Segment segment,
    String problem,
    Counter reads)
    implements Upsert {
  /** Throws {@link InvalidDataException} only without a kind, key or hash. */
  public static State read(Object json) {
    return read(json, null);
  }

  /** Keeps the JSON's source, if it is not null, instead of encoding it again. */
  public static State read(Object json, byte[] source) {
    return read(json, source, null);
  }

  /** With {@code baseKeys}, the state's lists of keys may be edits. */
  static State read(Object json, byte[] source, KeyTable baseKeys) {
    Fields fields = Fields.of(json);
    StateKey key = StateKey.of(fields);
    Digest hash = Digest.parse(fields.text("hash"));
    List<StateKey> uses = new ArrayList<>();
    long changedAt = 0;
    Flag flag = null;
    Segment segment = null;
    KeyTable keys = null;
    String problem = null;
    try {
      changedAt = fields.count("changed_at");
      if (key.kind().equals(StateKey.FLAG)) {
        // The first step is all that a kill switch needs, so it survives a failure of the second.
        flag = Flag.withoutPolicy(fields);
        flag = Flag.read(fields, uses, new KeyTable.Builder(baseKeys));
        keys = flag.keys();
      } else if (key.kind().equals(StateKey.SEGMENT)) {
        segment = new Segment(fields, uses, new KeyTable.Builder(baseKeys));
        keys = segment.keys;
      }
    } catch (InvalidDataException e) {
      problem = e.getMessage();
      uses.clear();
    }
    if (source == null && baseKeys == null) {
      source = Json.write(json);
    }
    return new State(
        key,
        hash,
        new Source(fields, keys, source),
        changedAt,
        List.copyOf(uses),
        flag,
        segment,
        problem,
        new Counter(key.key(), Result.NOT_FOUND, null, CallerDefault.NONE));
  }

  /** The complete state. */
  public byte[] json() {
    return source.json();
  }

  @Override
  public State applyTo(State previous) {
    return this;
  }
}
