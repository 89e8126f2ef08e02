package pennon.internal.session;

/**
 * Why a request failed.
 *
 * @param status the HTTP status of a refusal, otherwise 0
 * @param retryAfter the delay that the node asked for, or -1
 */
public record Failure(Kind kind, String message, int status, long retryAfter) {
  public enum Kind {
    UNREACHABLE,
    TIMEOUT,
    PROTOCOL,
    REFUSED
  }

  public static Failure of(Kind kind, String message) {
    return new Failure(kind, message, 0, -1);
  }

  public static Failure protocol(String message) {
    return of(Kind.PROTOCOL, message);
  }

  public boolean isDenied() {
    return status == 401 || status == 403;
  }

  Failure at(String endpoint) {
    return new Failure(kind, message + " [" + endpoint + "]", status, retryAfter);
  }
}
