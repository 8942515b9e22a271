// Adapts a token function and the platform's trust manager to the options of a client.

package dev.chat

import java.security.KeyStore
import java.security.cert.CertificateException
import java.security.cert.CertificateFactory
import java.security.cert.X509Certificate
import javax.net.ssl.TrustManagerFactory
import javax.net.ssl.X509TrustManager

/**
 * The default options, which trust the platform's CAs. Use `copy` to set others. The client calls [fetchToken] to
 * connect and before the token expires, and repeats a call that throws.
 */
fun ChatOptions(address: String, fetchToken: suspend () -> String): ChatOptions {
    val tokens = object : TokenSource {
        override suspend fun token() = fetchToken()
    }
    return ChatOptions(address, tokens, verifier = platformVerifier)
}

/** A verifier that accepts the chains which [manager] trusts. The client checks the host name itself. */
fun ChainVerifier(manager: X509TrustManager): ChainVerifier =
    x509Verifier { chain, _ -> manager.checkServerTrusted(chain, AUTH_TYPE) }

/** The cipher suites of TLS 1.3 name no key exchange. The JDK then requires a certificate that may sign. */
internal const val AUTH_TYPE = "UNKNOWN"

/** Reading the CAs takes time, so it waits for the first handshake. */
internal val platformTrust: X509TrustManager by lazy {
    val factory = TrustManagerFactory.getInstance(TrustManagerFactory.getDefaultAlgorithm())
    factory.init(null as KeyStore?)
    factory.trustManagers.filterIsInstance<X509TrustManager>().first()
}

internal val platformVerifier = x509Verifier { chain, _ -> platformTrust.checkServerTrusted(chain, AUTH_TYPE) }

internal fun x509Verifier(check: (Array<X509Certificate>, String) -> Unit): ChainVerifier = object : ChainVerifier {
    override fun verify(chain: List<ByteArray>, host: String) = try {
        val factory = CertificateFactory.getInstance("X.509")
        check(chain.map { factory.generateCertificate(it.inputStream()) as X509Certificate }.toTypedArray(), host)
    } catch (error: CertificateException) {
        throw ChatException.Invalid("the certificate of $host is not trusted: ${error.message}")
    }
}
