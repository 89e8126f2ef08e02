package pennon.internal.json;

/** A message, state or file is malformed. */
public class InvalidDataException extends RuntimeException {
  private static final long serialVersionUID = 1;

  public InvalidDataException(String message) {
    super(message);
  }
}
