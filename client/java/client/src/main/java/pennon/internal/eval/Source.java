package pennon.internal.eval;

import pennon.internal.json.Fields;
import pennon.internal.json.Json;

/** A state's JSON. After an edit that shared the table of keys, it is only encoded on demand. */
final class Source {
  /** Null unless the state is readable and an edit can share its table. */
  final KeyTable keys;

  /** The state with null for each list of {@link #keys}. Null without that table. */
  final Object outline;

  private byte[] json;

  Source(Fields state, KeyTable table, byte[] json) {
    keys = table != null && table.isEditable ? table : null;
    outline = keys == null ? null : Edit.withKeyLists(state.map(), list -> null);
    this.json = json;
  }

  synchronized byte[] json() {
    if (json == null) {
      json = Json.write(Edit.withKeyLists(outline, keys::keys));
    }
    return json;
  }
}
