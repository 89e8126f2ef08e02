package pennon.internal.eval;

import pennon.internal.json.Fields;
import pennon.internal.json.InvalidDataException;

/** A state in a delta: whole, or as an edit of the previous one. */
public sealed interface Upsert permits State, Edit {
  /** Throws {@link InvalidDataException} only without a kind, key or hash. */
  static Upsert read(Object json, byte[] source) {
    Fields fields = Fields.of(json);
    return fields.has("base") ? new Edit(StateKey.of(fields), fields) : State.read(json, source);
  }

  StateKey key();

  /** The new state, given the previous one or null. */
  State applyTo(State previous);
}
