package pennon.internal.session;

/** A message was sent no earlier than {@code sentAt}, and its state was then at most this old. */
public record Proof(long sentAt, long ageThen) {
  public static final Proof NONE = new Proof(0, Nanos.NEVER);

  /** An upper bound; {@link Nanos#NEVER} if the age is unknown. */
  public long age(long now) {
    return Nanos.plus(Nanos.minus(now, sentAt), ageThen);
  }

  /** The last instant within the bound, or 0 if there is none. */
  long freshUntil(long bound) {
    return ageThen > bound ? 0 : Nanos.plus(sentAt, bound - ageThen);
  }

  Proof fresher(Proof other) {
    return other.sentAt - other.ageThen > sentAt - ageThen ? other : this;
  }
}
