package pennon.internal.io;

import java.nio.file.Path;
import javax.net.ssl.SSLContext;
import pennon.internal.session.Session;

/**
 * A client's validated options. The application, TLS context, proxy and cache file can be null. An
 * unknown service version is empty.
 */
public record Config(
    Session.Settings session,
    String application,
    String clientId,
    String service,
    String serviceVersion,
    String host,
    boolean isOnDemand,
    boolean hasLiveReview,
    Token token,
    SSLContext tls,
    Addresses.Proxy proxy,
    Path cacheFile) {
  String environment() {
    return session.environment();
  }
}
