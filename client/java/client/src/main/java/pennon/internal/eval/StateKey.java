package pennon.internal.eval;

import pennon.internal.json.Fields;

/** Names a state. The kind is text, because a newer node can send kinds that this client lacks. */
public record StateKey(String kind, String key) {
  static final String FLAG = "flag";
  static final String SEGMENT = "segment";

  public static StateKey of(Fields fields) {
    return new StateKey(fields.text("kind").intern(), fields.text("key"));
  }

  @Override
  public String toString() {
    return kind + "/" + key;
  }
}
