package pennon.internal.session;

/**
 * The state of a session's connection. {@code acknowledged} and {@code lastFailure} can be null.
 */
public record Link(
    String endpoint,
    boolean connected,
    boolean polling,
    boolean tokenRejected,
    Long acknowledged,
    long failures,
    Failure lastFailure) {}
