// Forwards network changes and the lifecycle.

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
        // A chat that opens while the app is on its way to the foreground gets only the second of these.
        let returns = [UIApplication.willEnterForegroundNotification, UIApplication.didBecomeActiveNotification]
        for name in returns + [Notification.Name.NSExtensionHostWillEnterForeground] {
            NotificationCenter.default.addObserver(self, selector: #selector(enterForeground), name: name, object: nil)
        }
        if Self.application?.applicationState == .background { enterBackground() }
        // The statuses end with the client, which may leave a sign-out or an outbox behind.
        let statuses = chat.statusUpdates()
        Task {
            while (try? await statuses.next()) != nil {}
            BackgroundWork.schedule()
        }
        #endif
    }

    deinit {
        monitor.cancel()
    }

    #if os(iOS)
    /// iOS usually grants 30 seconds after the app has left the screen.
    private nonisolated static let flushMs: UInt32 = 20_000

    private var transition: Task<Void, Never>?
    private var isInBackground = false

    /// An extension has no application, and code that names `UIApplication.shared` does not compile for one.
    private static var application: UIApplication? {
        if Bundle.main.bundleURL.pathExtension == "appex" { return nil }
        return UIApplication.perform(NSSelectorFromString("sharedApplication"))?.takeUnretainedValue() as? UIApplication
    }

    @objc private func enterBackground() {
        isInBackground = true
        let time = BackgroundTime { [weak self] in await self?.releaseLock() }
        startTransition { chat in
            _ = try? await chat?.suspend(flushMs: Self.flushMs)
            if (try? await chat?.hasUnfinishedWork()) == true { await BackgroundWork.schedule() }
            time.end()
        }
    }

    @objc private func enterForeground() {
        isInBackground = false
        startTransition { chat in chat?.resume() }
    }

    /// Cuts the suspension short, because iOS kills a suspended process that holds a file lock in an App Group.
    private func releaseLock() async {
        guard isInBackground else { return }
        BackgroundWork.schedule()
        _ = try? await chat?.suspend(flushMs: 0)
        if !isInBackground { chat?.resume() }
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
