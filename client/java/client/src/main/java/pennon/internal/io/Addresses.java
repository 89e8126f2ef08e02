package pennon.internal.io;

import java.net.URI;
import java.net.URISyntaxException;
import java.util.Base64;
import pennon.internal.operators.Texts;

/** Validates URLs. Messages never repeat one that could contain a password. */
public final class Addresses {
  private static final int PORT_DEFAULT = 7_400;

  /** {@code authorization} is the value of {@code Proxy-Authorization}, or null. */
  public record Proxy(String host, int port, String authorization) {
    @Override
    public String toString() {
      return host + ":" + port;
    }
  }

  private Addresses() {}

  /** Normalizes {@code http[s]://host[:port][/prefix]}. */
  public static String endpoint(String given) {
    String url = given.strip();
    if (url.contains("@")) {
      throw new IllegalArgumentException(
          "a node's URL cannot contain a user or password; use a token");
    }
    boolean isSecure = url.startsWith("https://");
    if (!isSecure && !url.startsWith("http://")) {
      throw new IllegalArgumentException("\"" + url + "\" does not start with http:// or https://");
    }
    URI uri = parse(url);
    if (uri == null || uri.getRawQuery() != null || uri.getRawFragment() != null) {
      String hint =
          url.contains("_") ? "; java.net.http does not accept an underscore in a host name" : "";
      throw new IllegalArgumentException(
          "\"" + url + "\" is not of the form http://host[:port][/prefix]" + hint);
    }
    String prefix = uri.getRawPath();
    while (prefix.endsWith("/")) {
      prefix = prefix.substring(0, prefix.length() - 1);
    }
    int port = uri.getPort() >= 0 ? uri.getPort() : isSecure ? 443 : PORT_DEFAULT;
    return uri.getScheme() + "://" + uri.getHost() + ":" + port + prefix;
  }

  public static Proxy proxy(String url) {
    URI uri = parse(url.strip());
    if (uri == null || !"http".equals(uri.getScheme())) {
      throw new IllegalArgumentException(
          "invalid proxy URL: expected http://[user:password@]host[:port]");
    }
    String user = uri.getUserInfo();
    String authorization =
        user == null ? null : "Basic " + Base64.getEncoder().encodeToString(Texts.utf8(user));
    return new Proxy(uri.getHost(), uri.getPort() >= 0 ? uri.getPort() : 80, authorization);
  }

  private static URI parse(String url) {
    try {
      URI uri = new URI(url);
      return uri.getHost() == null || uri.getPort() > 65_535 ? null : uri;
    } catch (URISyntaxException e) {
      return null;
    }
  }
}
