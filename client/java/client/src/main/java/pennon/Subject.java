package pennon;

import java.util.Map;
import java.util.SortedMap;
import pennon.internal.UnusableValues;
import pennon.internal.eval.Attributes;
import pennon.internal.eval.AttributesBuilder;

/**
 * Whom a flag is evaluated for: a key and attributes. Immutable, so one can serve many flags.
 *
 * <pre>{@code
 * Subject user = Subject.builder("user-42").set("country", "DE").set("seats", 12).build();
 * }</pre>
 *
 * <p>A key is text, a whole number, or an object with its own {@code toString}, such as a UUID.
 * Maps and records become dotted names, and collections and arrays become lists. A value that
 * cannot be used is missing, and is logged once. No value causes an exception.
 */
public final class Subject {
  final Attributes attributes;

  private Subject(AttributesBuilder builder) {
    attributes = builder.build();
  }

  /** A subject without attributes. */
  public static Subject of(Object key) {
    return builder(key).build();
  }

  /** A subject with these attributes, which may be null. */
  public static Subject of(Object key, Map<String, ?> attributes) {
    return builder(key).setAll(attributes).build();
  }

  /** Starts a subject. */
  public static Builder builder(Object key) {
    return new Builder(key);
  }

  /** The key as text; empty if it could not be used. */
  public String key() {
    return attributes.key();
  }

  /** A copy of the attributes as rules see them, by dotted name. */
  public SortedMap<String, Object> attributes() {
    return attributes.toMap();
  }

  @Override
  public boolean equals(Object other) {
    return other instanceof Subject subject
        && key().equals(subject.key())
        && attributes().equals(subject.attributes());
  }

  @Override
  public int hashCode() {
    return key().hashCode();
  }

  /** Has the names of the attributes but not their values, which can be personal data. */
  @Override
  public String toString() {
    return "Subject[key=" + key() + ", attributes=" + attributes().keySet() + "]";
  }

  /** Collects attributes. Not thread-safe. */
  public static final class Builder {
    private final AttributesBuilder builder;

    private Builder(Object key) {
      builder = new AttributesBuilder(key, UnusableValues.LOG);
    }

    /** Sets an attribute. With null, it is missing. */
    public Builder set(String name, Object value) {
      builder.set(name, value);
      return this;
    }

    /** Sets each entry. A null map is ignored. */
    public Builder setAll(Map<String, ?> attributes) {
      if (attributes != null) {
        builder.setAll(attributes);
      }
      return this;
    }

    /** Makes the subject. Later calls of this builder do not change it. */
    public Subject build() {
      return new Subject(builder);
    }
  }
}
