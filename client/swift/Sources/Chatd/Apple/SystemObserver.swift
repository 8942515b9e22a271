// Forwards network changes and the lifecycle. It avoids `UIApplication.shared`, which extensions cannot use.

#if canImport(Darwin)
import Foundation
import Network
#if os(iOS)
import UIKit
#endif

@MainActor
final class SystemObserver: NSObject {
    private weak var chat: Chat?
    private let monitor = NWPathMonitor()

    init(_ chat: Chat) {
        self.chat = chat
        super.init()
        monitor.pathUpdateHandler = { [weak chat] _ in chat?.networkChanged() }
        monitor.start(queue: .main)
        #if os(iOS)
        for name in [UIApplication.didEnterBackgroundNotification, Notification.Name.NSExtensionHostDidEnterBackground] {
            NotificationCenter.default.addObserver(self, selector: #selector(enterBackground), name: name, object: nil)
        }
        for name in [UIApplication.willEnterForegroundNotification, Notification.Name.NSExtensionHostWillEnterForeground] {
            NotificationCenter.default.addObserver(self, selector: #selector(enterForeground), name: name, object: nil)
        }
        #endif
    }

    deinit {
        monitor.cancel()
    }

    #if os(iOS)
    private var transition: Task<Void, Never>?

    @objc private func enterBackground() {
        let suspended = DispatchSemaphore(value: 0)
        // The process keeps running until this block returns. A second call reports that its time is over.
        ProcessInfo.processInfo.performExpiringActivity(withReason: "Send queued messages") { @Sendable isExpired in
            if isExpired { suspended.signal() } else { suspended.wait() }
        }
        startTransition { chat in
            _ = try? await chat?.suspend(flushMs: 3000)
            suspended.signal()
        }
    }

    @objc private func enterForeground() {
        startTransition { chat in chat?.resume() }
    }

    /// Ends the previous transition first, so that a late `suspend` cannot follow a `resume`.
    private func startTransition(_ work: @escaping @Sendable (Chat?) async -> Void) {
        let previous = transition
        previous?.cancel()
        transition = Task {
            await previous?.value
            await work(self.chat)
        }
    }
    #endif
}
#endif
