package pennon.internal.eval;

import java.lang.reflect.Method;
import java.lang.reflect.Modifier;
import java.math.BigDecimal;
import java.math.BigInteger;
import java.net.InetAddress;
import java.nio.ByteBuffer;
import java.nio.charset.CharacterCodingException;
import java.nio.charset.StandardCharsets;
import java.time.Instant;
import java.time.LocalDate;
import java.time.LocalDateTime;
import java.time.OffsetDateTime;
import java.time.ZoneId;
import java.time.ZoneOffset;
import java.time.ZonedDateTime;
import java.util.Arrays;
import java.util.Calendar;
import java.util.Collection;
import java.util.Date;
import java.util.Map;
import java.util.Optional;
import java.util.OptionalDouble;
import java.util.OptionalInt;
import java.util.OptionalLong;
import java.util.Set;
import pennon.internal.json.Json;
import pennon.internal.operators.Numbers;
import pennon.internal.operators.Texts;

/** Converts the application's single values by the rule that all clients share. */
public final class HostValues {
  /** Bounds the expansion of a decimal such as 1e999999999. */
  private static final int DIGITS_MAX = 1_024;

  private static final ClassValue<Boolean> HAS_OWN_TEXT =
      new ClassValue<>() {
        @Override
        protected Boolean computeValue(Class<?> type) {
          try {
            Method toString = type.getMethod("toString");
            // The compiler makes a record's generated toString final.
            boolean isGenerated = type.isRecord() && Modifier.isFinal(toString.getModifiers());
            return toString.getDeclaringClass() != Object.class && !isGenerated;
          } catch (NoSuchMethodException e) {
            return false;
          }
        }
      };

  /** The trees of JSON libraries, whose text is JSON. Names avoid depending on them. */
  private static final ClassValue<Boolean> IS_JSON =
      subtypesOf(
          "com.fasterxml.jackson.databind.JsonNode",
          "tools.jackson.databind.JsonNode",
          "com.google.gson.JsonElement",
          "jakarta.json.JsonValue",
          "javax.json.JsonValue",
          "org.json.JSONArray",
          "org.json.JSONObject");

  /** Wrappers that get passed by mistake, and whose text is only for debugging. */
  private static final ClassValue<Boolean> IS_WRAPPER =
      subtypesOf(
          "pennon.Subject",
          "dev.openfeature.sdk.Value",
          "dev.openfeature.sdk.Structure",
          "com.google.protobuf.MessageLiteOrBuilder",
          "com.google.protobuf.ByteString",
          "java.nio.Buffer");

  private static final Object UNUSABLE = new Object();

  private HostValues() {}

  private static ClassValue<Boolean> subtypesOf(String... names) {
    Set<String> known = Set.of(names);
    return new ClassValue<>() {
      @Override
      protected Boolean computeValue(Class<?> type) {
        return known.contains(type.getName())
            || (type.getSuperclass() != null && get(type.getSuperclass()))
            || Arrays.stream(type.getInterfaces()).anyMatch(this::get);
      }
    };
  }

  static boolean hasOwnText(Object value) {
    return HAS_OWN_TEXT.get(value.getClass());
  }

  /** A subject key or the key of a map as text; null if it is unusable. */
  public static String key(Object given) {
    Object value = exact(unwrap(given));
    if (value instanceof Double number) {
      return Math.abs(number) < 0x1p53 ? Numbers.digits(number) : null;
    }
    return value == null || value instanceof Boolean ? null : value.toString();
  }

  /** A value of an attribute; null if it is unusable. */
  static Object scalar(Object given) {
    Object value = exact(given);
    if (value instanceof BigInteger integer && (integer.signum() < 0 || integer.bitLength() > 64)) {
      return finite(integer.doubleValue());
    }
    return value;
  }

  static Object unwrap(Object value) {
    if (value instanceof Optional<?> optional) {
      return unwrap(optional.orElse(null));
    } else if (value instanceof OptionalInt optional) {
      return optional.isPresent() ? optional.getAsInt() : null;
    } else if (value instanceof OptionalLong optional) {
      return optional.isPresent() ? optional.getAsLong() : null;
    } else if (value instanceof OptionalDouble optional) {
      return optional.isPresent() ? optional.getAsDouble() : null;
    } else if (value != null && IS_JSON.get(value.getClass())) {
      try {
        String json = value.toString();
        return json.isEmpty() ? null : Json.read(json);
      } catch (RuntimeException | StackOverflowError e) {
        return UNUSABLE;
      }
    }
    return value;
  }

  private static Object exact(Object value) {
    if (value instanceof String text) {
      return Texts.wellFormed(text);
    }
    if (value == null
        || value instanceof Boolean
        || value instanceof Integer
        || value instanceof Long) {
      return value;
    }
    try {
      return value instanceof Number number ? number(number) : object(value);
    } catch (RuntimeException | CharacterCodingException | StackOverflowError e) {
      // For example, the toString of a detached entity, or of two that refer to each other. The
      // caller reports it.
      return null;
    }
  }

  private static Object number(Number number) {
    if (number instanceof Double value) {
      return finite(value);
    } else if (number instanceof Float value) {
      // 19.99f means 19.99, not 19.989999771118164.
      return finite(Double.parseDouble(value.toString()));
    } else if (number instanceof BigInteger integer) {
      return integer.bitLength() < 64 ? (Object) integer.longValue() : integer;
    } else if (number instanceof BigDecimal decimal) {
      BigDecimal plain = decimal.stripTrailingZeros();
      boolean isInteger = plain.scale() <= 0 && plain.scale() >= -DIGITS_MAX;
      return isInteger ? number(plain.toBigInteger()) : finite(decimal.doubleValue());
    }
    double value = number.doubleValue();
    return value == (double) number.longValue() ? (Object) number.longValue() : finite(value);
  }

  private static Double finite(double number) {
    return Double.isFinite(number) ? number : null;
  }

  private static Object object(Object value) throws CharacterCodingException {
    if (value instanceof Enum<?> member) {
      return member.name();
    } else if (value instanceof Instant time) {
      return time.toEpochMilli();
    } else if (value instanceof OffsetDateTime time) {
      return object(time.toInstant());
    } else if (value instanceof ZonedDateTime time) {
      return object(time.toInstant());
    } else if (value instanceof LocalDateTime time) {
      return object(time.atZone(ZoneId.systemDefault()));
    } else if (value instanceof LocalDate date) {
      return object(date.atStartOfDay(ZoneOffset.UTC));
    } else if (value instanceof Date time) {
      // A java.sql.Date is midnight in the JVM's zone, and its text is the date.
      boolean isDate = time.getClass().getName().equals("java.sql.Date");
      return isDate ? object(LocalDate.parse(time.toString())) : time.getTime();
    } else if (value instanceof Calendar time) {
      return time.getTimeInMillis();
    } else if (value instanceof InetAddress address) {
      return address.getHostAddress();
    } else if (value instanceof byte[] bytes) {
      return object(ByteBuffer.wrap(bytes));
    } else if (value instanceof ByteBuffer bytes) {
      return StandardCharsets.UTF_8.newDecoder().decode(bytes.duplicate()).toString();
    } else if (value instanceof CharSequence text) {
      return Texts.wellFormed(text.toString());
    } else if (value instanceof Map<?, ?>
        || value instanceof Collection<?>
        || IS_WRAPPER.get(value.getClass())) {
      return null;
    }
    return hasOwnText(value) ? Texts.wellFormed(value.toString()) : null;
  }
}
