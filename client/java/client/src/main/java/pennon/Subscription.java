package pennon;

/** A registered callback. */
public interface Subscription extends AutoCloseable {
  /** Stops further calls. One that is in progress may still finish. */
  @Override
  void close();
}
