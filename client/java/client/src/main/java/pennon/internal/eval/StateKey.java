package pennon.internal.eval;

import pennon.internal.json.Fields;

/** Names a state. The kind is text, because a newer node can send kinds that this client lacks. */
public record StateKey(String kind, String key) {
  public static final String FLAG = "flag";
  static final String SEGMENT = "segment";

  public static StateKey of(Fields fields) {
    return new StateKey(fields.text("kind").intern(), fields.text("key"));
  }

  // Written out, because the generated methods are slow until the JIT has compiled them.
  @Override
  public boolean equals(Object other) {
    return other instanceof StateKey that && key.equals(that.key) && kind.equals(that.kind);
  }

  @Override
  public int hashCode() {
    return key.hashCode();
  }

  @Override
  public String toString() {
    return kind + "/" + key;
  }
}
